package redistest

import (
	"bytes"
	"slices"
)

// DropReply discards the replies to the next n requests that contain match, after the server has executed
// them. It then closes the connection or, with keepOpen, leaves it silent until the next request. It assumes
// one request or pipeline at a time per connection. Each call replaces the previous one, and zero disables
// it.
func (p *Proxy) DropReply(n int, match string, keepOpen bool) {
	p.turn(func() { p.drop = drop{left: n, match: match, keepOpen: keepOpen} })
}

// drop selects the replies to discard.
type drop struct {
	left     int
	match    string
	keepOpen bool
}

// awaited is the state of reply dropping on a link.
type awaited int

const (
	pass    awaited = iota
	swallow         // the reply has not come yet
	silent          // the reply was dropped, and so is all further output until the next request
)

// watchRequestLocked decides whether to drop a request's reply, before the server can send it.
func (l *link) watchRequestLocked(request []byte) {
	p := l.proxy
	if p.cutOn != "" && l.contains(request, p.cutOn) {
		l.closeLocked()
	}
	if l.reply == silent {
		l.reply = pass
	}
	if p.drop.left > 0 && l.contains(request, p.drop.match) {
		p.drop.left--
		l.reply, l.cutNext = swallow, !p.drop.keepOpen
	}
	const most = 256
	l.tail = append(l.tail, request[max(0, len(request)-most):]...)
	l.tail = slices.Clone(l.tail[max(0, len(l.tail)-most):])
}

// dropReplyLocked reports whether to discard bytes from the server.
func (l *link) dropReplyLocked() bool {
	switch l.reply {
	case swallow:
		l.reply = silent
		l.proxy.stats.Dropped++
		if l.cutNext {
			l.closeLocked()
		}
		return true
	case silent:
		return true
	}
	return false
}

// contains reports whether match ends in these request bytes. It may begin in an earlier chunk.
func (l *link) contains(request []byte, match string) bool {
	before := l.tail[max(0, len(l.tail)-max(0, len(match)-1)):]
	return bytes.Contains(slices.Concat(before, request), []byte(match))
}
