package invalidation

// Forge returns an announcement from another publisher for messages that were never sent.
func Forge() string {
	m := message{kind: lastMessage, from: newPublisher(), number: 3, first: 1}
	return string(m.append(nil))
}

// Channel returns the channel that all buses of a namespace share.
func (b *Bus) Channel() string { return b.channel }

const ClusterTransit = clusterTransit
