package invalidation

import (
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestMessage_RoundTrips(t *testing.T) {
	from := newPublisher()
	for _, want := range []message{
		{kind: keysMessage, from: from, number: 1<<64 - 1, name: "user", keys: []string{"a", "", "\x00\xff", strings.Repeat("x", 1000)}},
		{kind: keysMessage, from: from, number: 7},
		{kind: lastMessage, from: from, number: 9, first: 3},
		{kind: beatMessage, from: from, number: 5},
		{kind: mergedMessage, merged: "\x00\x00\x00\x01a"},
	} {
		if got, err := parseMessage(string(want.append(nil))); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v; want %+v", got, err, want)
		}
	}
}

func TestMessage_RejectsMalformedInput(t *testing.T) {
	m := message{kind: keysMessage, name: "user", keys: []string{"a"}}
	good := string(m.append(nil))
	for payload, want := range map[string]error{
		"":                         errNotAMessage,
		"hello":                    errNotAMessage,
		good[:3]:                   errNotAMessage,
		good[:3] + "2" + good[4:]:  errNewerMessage,
		good[:4] + "?" + good[5:]:  errNewerMessage,
		good[:10]:                  errBrokenMessage,
		good[:len(good)-1]:         errBrokenMessage,
		good + "x":                 errBrokenMessage,
		good + "\xff\xff\xff\xffa": errBrokenMessage,
	} {
		if m, err := parseMessage(payload); err != want {
			t.Errorf("%q: %+v, %v; want %v", payload, m, err, want)
		}
	}
}

// FuzzParseMessage checks that the parser never panics, and that accepted input round-trips.
func FuzzParseMessage(f *testing.F) {
	m := message{kind: keysMessage, name: "user", keys: []string{"a", "b"}}
	f.Add(string(m.append(nil)))
	m = message{kind: lastMessage, number: 3, first: 1}
	f.Add(string(m.append(nil)))
	f.Fuzz(func(t *testing.T, payload string) {
		m, err := parseMessage(payload)
		if err == nil && string(m.append(nil)) != payload {
			t.Fatalf("%q was read as %+v", payload, m)
		}
	})
}

func TestInbox_DetectsMissingMessagesInAnyOrder(t *testing.T) {
	now := time.Now()
	from := newPublisher()
	last := func(n, first uint64) *message {
		return &message{kind: lastMessage, from: from, number: n, first: first}
	}
	for _, test := range []struct {
		name    string
		arrived []uint64
		last    *message
		want    bool
	}{
		{"all in order", []uint64{1, 2, 3}, last(3, 1), false},
		{"all out of order", []uint64{3, 1, 2}, last(3, 1), false},
		{"more than announced", []uint64{1, 2, 3, 4}, last(3, 1), false},
		{"one missing in the middle", []uint64{1, 3}, last(3, 1), true},
		{"the first missing", []uint64{2, 3}, last(3, 1), true},
		{"the last missing", []uint64{1, 2}, last(3, 1), true},
		{"all missing", nil, last(3, 1), true},
		{"a burst that began later", []uint64{8, 9}, last(9, 8), false},
	} {
		in := newInbox(-time.Hour) // past the grace period
		for _, n := range test.arrived {
			in.receive(from, n, now)
		}
		if got := in.missing(test.last, now); got != test.want {
			t.Errorf("%s: missing is %v, want %v", test.name, got, test.want)
		}
		if in.missing(test.last, now) {
			t.Errorf("%s: a missing number was reported twice", test.name)
		}
	}
}

func TestOutbox_AnnouncesCompletedMessagesTwice(t *testing.T) {
	o := newOutbox()
	expect := func(want, wantFirst uint64) {
		t.Helper()
		l := o.announce()
		if l.number != want || want > 0 && l.first != wantFirst {
			t.Errorf("announced %+v, want %d from %d", l, want, wantFirst)
		}
		if l.number > 0 {
			o.announced(l)
		}
	}
	expect(0, 0) // nothing to announce
	a, b := o.next(), o.next()
	o.done(b, false)
	expect(0, 0) // a is in transit
	o.done(a, false)
	expect(0, 0) // one heartbeat for both to arrive
	expect(2, 1)
	expect(2, 1) // repeated once
	expect(0, 0)
	c := o.next()
	o.done(c, false)
	expect(0, 0)
	if l := o.announce(); l.number != 3 || l.first != 3 {
		t.Errorf("announced %+v", l)
	}
	expect(3, 3) // a failed announcement is repeated
	expect(3, 3)
	expect(0, 0)
	o.done(o.next(), true)
	if l := o.announce(); len(l.skipped) != 1 || l.skipped[0] != 4 || l.number != 0 {
		t.Errorf("announced %+v, want 4 skipped", l)
	}
	if l := o.announceAll(); l.number != 4 || len(l.skipped) != 1 {
		t.Errorf("final announcement: %+v", l)
	}
	expect(4, 4)
	if l := o.announce(); len(l.skipped) != 0 {
		t.Errorf("announced %+v again", l)
	}
}

// TestInbox_IgnoresMessagesBeforeSubscription checks that the sequence numbers announced during the first
// heartbeat are treated as preceding the subscription.
func TestInbox_IgnoresMessagesBeforeSubscription(t *testing.T) {
	now := time.Now()
	from := newPublisher()
	in := newInbox(time.Hour)
	in.receive(from, 9, now)
	if in.missing(&message{kind: lastMessage, from: from, number: 7, first: 1}, now) {
		t.Error("messages from before the subscription were reported missing")
	}
	if in.missing(&message{kind: lastMessage, from: from, number: 8, first: 1}, now) == false {
		t.Error("8 is not missing")
	}
	if in.missing(&message{kind: lastMessage, from: from, number: 9, first: 1}, now) {
		t.Error("9 came")
	}
}
