package transport

// Busy is the number of trips under way.
func (c *Client) Busy() (n int) {
	for _, q := range c.queues() {
		q.mu.Lock()
		for _, w := range q.workers {
			if !w.began.IsZero() {
				n++
			}
		}
		q.mu.Unlock()
	}
	return n
}

// Waiting is the number of calls that wait for a trip.
func (c *Client) Waiting() (n int) {
	for _, q := range c.queues() {
		q.mu.Lock()
		n += len(q.waiting)
		q.mu.Unlock()
	}
	return n
}

// CallTrips is Trips for a single server, without the size probe that follows a timeout in the
// background.
func (c *Client) CallTrips() uint64 {
	n := c.every.runner.Trips()
	if c.every.shortcut != nil {
		n += c.every.shortcut.Trips()
	}
	return n
}
