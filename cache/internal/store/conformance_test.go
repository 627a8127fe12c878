package store

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/servertime"
)

// The tests in this file use only the Backend, Store and TagSet interfaces, and run against every backend.

// subject drives a store as the engine does. A row's value is its payload.
type subject struct {
	Store
	t       *testing.T
	ctx     context.Context
	backend Backend
	send    Sender
	clock   *servertime.Clock
	prefix  string
	stamps  local.Stamps
	highest uint64
	settle  func() // waits for background releases
}

type textRow = local.Row[string, versioned]

type versioned struct {
	text    string
	version uint64
}

const testLag = time.Hour

// conform runs a test on every store.
func conform(t *testing.T, test func(t *testing.T, s *subject)) {
	t.Run("Memory", func(t *testing.T) {
		clock := servertime.NewClock()
		test(t, (&subject{backend: Memory{clock}, clock: clock, prefix: "test", settle: func() {}}).open(t))
	})
	conformShared(t, test)
}

// conformShared runs a test on Redis.
func conformShared(t *testing.T, test func(t *testing.T, s *subject)) {
	t.Run("Redis", func(t *testing.T) {
		server := redistest.Shared(t)
		r := newTestRedis(t, server.Client(t))
		s := &subject{backend: r, send: r.Write.Do, clock: r.Clock, prefix: server.Prefix(t), settle: func() { r.Deletes.Wait(time.Minute) }}
		test(t, s.open(t))
	})
}

// open creates the store.
func (s *subject) open(t *testing.T) *subject {
	s.t, s.ctx, s.stamps = t, t.Context(), local.Stamps{Keys: new(local.Generations), All: new(local.CacheGeneration)}
	tier := local.New(1000, 1<<20, s.clock, s.stamps, local.Rows{
		KeyOf:   func(e *local.Entry) local.Key { return local.KeyOf[string](e) },
		SameKey: func(a, b local.Key) bool { return *a.(*string) == *b.(*string) },
		Version: func(e *local.Entry) uint64 { return local.ValueOf[string, versioned](e).version },
	})
	t.Cleanup(tier.Close)
	layout := keys.NewLayout(s.prefix, "row")
	s.prefix = layout.Prefix
	s.Store = s.backend.NewStore(Settings{
		Name: "row", Layout: layout, Epochs: s, Counters: new(Counters), Local: tier, Hash: xxhash.Sum64String, ShapeName: "text",
		LeaseTTL: time.Minute, RefreshAfter: 1e-9, ReplicaLag: testLag, MaxAge: new(atomic.Int64), CompressAbove: 1000,
	})
	return s
}

func (s *subject) Seen() uint64 { return s.highest }

func (s *subject) Observe(epoch uint64) {
	if epoch > s.highest {
		s.highest = epoch
		s.stamps.All.Invalidate()
	}
}

// work is a request with the stamp from before it began.
type work struct {
	Request
	stamp local.Stamp
}

func (s *subject) begin(key string) *work {
	s.t.Helper()
	epoch, ok := s.Epoch(s.ctx, nil)
	if !ok {
		s.t.Fatal("the epoch is unavailable")
	}
	s.Observe(epoch)
	hash := xxhash.Sum64String(key)
	return &work{Request{Key: &key, Physical: s.prefix + key, Hash: hash, Epoch: epoch}, s.stamps.Now(hash)}
}

// lease requests a lease and checks the resulting state.
func (s *subject) lease(mode LeaseMode, key string, want State) *work {
	s.t.Helper()
	w := s.begin(key)
	if s.Lease(s.ctx, mode, []*Request{&w.Request}); w.State != want {
		s.t.Fatalf("lease to %s %q: state %d, want %d", mode, key, w.State, want)
	}
	return w
}

// fill stores a value, or "not found" if it is empty, and checks the result.
func (s *subject) fill(w *work, value string, want error, options ...func(*Fill)) {
	s.t.Helper()
	row := &textRow{Value: versioned{text: value}}
	row.Key, row.Stamp, row.Negative, row.Origin = *w.Key.(*string), w.stamp, value == "", w.Granted.NewOrigin()
	f := &Fill{Request: &w.Request, Entry: &row.Entry, Cost: 300, Payload: []byte(value), TTL: time.Hour}
	for _, option := range options {
		option(f)
	}
	row.Value.version = f.Version
	reported := 0
	s.Fill(s.ctx, []*Fill{f}, func(from, to int) { reported += to - from })
	if !errors.Is(f.Err, want) || reported != 1 {
		s.t.Fatalf("fill with %q: error %v in %d reports, want %v in one", value, f.Err, reported, want)
	}
}

func (s *subject) set(key, value string, options ...func(*Fill)) {
	s.t.Helper()
	s.fill(s.lease(LeaseToWrite, key, StateGranted), value, nil, options...)
}

func (s *subject) delete(key string, cutoffs ...Cutoff) {
	s.t.Helper()
	if outcomes, err := s.Delete(s.ctx, s.send, []string{s.prefix + key}, cutoffs); err != nil || len(outcomes) != 1 || outcomes[0].Err != nil {
		s.t.Fatalf("delete %q: %v, %v", key, outcomes, err)
	}
}

const absent, notFound = "(absent)", "(not found)"

func (s *subject) valueOf(r *Request) string {
	switch {
	case r.State == StateUnknown:
		s.t.Fatal("the store failed")
	case r.State != StateFound:
		return absent
	case r.Entry == nil && r.Negative(), r.Entry != nil && r.Entry.Negative:
		return notFound
	case r.Entry != nil:
		return local.ValueOf[string, versioned](r.Entry).text
	}
	payload, _, err := r.Payload()
	if err != nil {
		s.t.Fatal(err)
	}
	return string(payload)
}

// holds checks the value of a key with both kinds of read.
func (s *subject) holds(key, want string) {
	s.t.Helper()
	many, one := s.begin(key), s.begin(key)
	s.Read(s.ctx, []*Request{&many.Request}, ReadOptions{Final: true})
	if s.ReadOrLease(s.ctx, &one.Request, false); one.State == StateGranted {
		s.Release(s.ctx, []HeldLease{one.Granted.Held()})
	}
	if a, b := s.valueOf(&many.Request), s.valueOf(&one.Request); a != want || b != want {
		s.t.Fatalf("%q: Read found %.20q and ReadOrLease %.20q, want %.20q", key, a, b, want)
	}
}

func TestStore_ReturnsWhatWasFilled(t *testing.T) {
	conform(t, func(t *testing.T, s *subject) {
		large := strings.Repeat("compressible ", 1000)
		for key, c := range map[string][2]string{"value": {"v", "v"}, "negative": {"", notFound}, "large": {large, large}} {
			s.holds(key, absent)
			s.fill(s.lease(LeaseToRead, key, StateGranted), c[0], nil)
			s.holds(key, c[1])
		}
		s.set("value", "written")
		s.holds("value", "written")
	})
}

func TestStore_BatchReadsTheEpochWithItsEntries(t *testing.T) {
	conform(t, func(t *testing.T, s *subject) {
		s.set("b", "v")
		requests := []*Request{&s.begin("a").Request, &s.begin("b").Request}
		want := requests[0].Epoch
		requests[0].Epoch, requests[1].Epoch = 0, 0
		s.Read(s.ctx, requests, ReadOptions{OnEpoch: func(epoch uint64) { requests[0].Epoch, requests[1].Epoch = epoch, epoch }})
		if a, b := s.valueOf(requests[0]), s.valueOf(requests[1]); a != absent || b != "v" || requests[0].Epoch != want {
			t.Errorf("found %q and %q under epoch %d, want only the second under %d", a, b, requests[0].Epoch, want)
		}
	})
}

func TestBackend_ReadsSeveralBatchesAtOnce(t *testing.T) {
	conform(t, func(t *testing.T, s *subject) {
		s.set("a", "first")
		s.set("c", "third")
		a, b, c := &s.begin("a").Request, &s.begin("b").Request, &s.begin("c").Request
		c.Epoch = 0
		s.backend.ReadBatches(s.ctx, []Batch{
			{Store: s.Store, Requests: []*Request{a, b}},
			{Store: s.Store, Requests: []*Request{c}, Options: ReadOptions{OnEpoch: func(epoch uint64) { c.Epoch = epoch }}},
		})
		if got := [...]string{s.valueOf(a), s.valueOf(b), s.valueOf(c)}; got != [...]string{"first", absent, "third"} {
			t.Errorf("found %q", got)
		}
	})
}

func TestStore_InvalidationRemovesValuesAndRevokesLeases(t *testing.T) {
	for name, invalidate := range map[string]func(s *subject, key string){
		"Delete": func(s *subject, key string) { s.delete(key) },
		"AdvanceEpoch": func(s *subject, _ string) {
			before := s.highest
			if epoch, err := s.AdvanceEpoch(s.ctx, s.send, false); err != nil || epoch <= before {
				s.t.Fatalf("epoch %d after %d, error %v", epoch, before, err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			conform(t, func(t *testing.T, s *subject) {
				s.set("stored", "old")
				invalidate(s, "stored")
				s.holds("stored", absent)
				for _, mode := range []LeaseMode{LeaseToRead, LeaseToRefresh, LeaseToWrite} {
					w := s.lease(mode, string(mode), StateGranted)
					invalidate(s, string(mode))
					// A store may accept the fill under an old epoch, as long as no read returns it.
					f := &Fill{Request: &w.Request, Entry: &(&textRow{Keyed: local.Keyed[string]{Entry: local.Entry{Stamp: w.stamp}, Key: string(mode)}}).Entry, TTL: time.Hour}
					if s.Fill(s.ctx, []*Fill{f}, func(int, int) {}); f.Err != ErrLeaseLost && (name == "Delete" || f.Err != nil) {
						t.Errorf("fill under a lease to %s: %v, want ErrLeaseLost", mode, f.Err)
					}
					s.holds(string(mode), absent)
				}
			})
		})
	}
}

func TestStore_AcceptsDeletesChangesNothing(t *testing.T) {
	conform(t, func(t *testing.T, s *subject) {
		s.set("stored", "old")
		w := s.lease(LeaseToWrite, "leased", StateGranted)
		if !s.AcceptsDeletes(s.ctx, []string{s.begin("stored").Physical, w.Physical}) {
			t.Error("a working store refuses deletes")
		}
		s.holds("stored", "old")
		s.fill(w, "new", nil)
	})
}

func TestStore_RestoringTheEpochKeepsEntries(t *testing.T) {
	conform(t, func(t *testing.T, s *subject) {
		s.set("k", "v")
		if epoch, err := s.AdvanceEpoch(s.ctx, s.send, true); err != nil || epoch != s.highest {
			t.Errorf("epoch %d, error %v, want %d", epoch, err, s.highest)
		}
		s.holds("k", "v")
	})
}

func TestStore_WriterRevokesAndExcludesOtherLeases(t *testing.T) {
	conform(t, func(t *testing.T, s *subject) {
		reader := s.lease(LeaseToRead, "k", StateGranted)
		first := s.lease(LeaseToWrite, "k", StateGranted)
		second := s.lease(LeaseToWrite, "k", StateGranted)
		s.lease(LeaseToRead, "k", StateWriting)
		s.lease(LeaseToRefresh, "k", StateWriting)
		s.fill(reader, "loaded", ErrLeaseLost)
		s.fill(first, "first", ErrLeaseLost)
		s.fill(second, "second", nil)
		s.holds("k", "second")
	})
}

func TestStore_ValueStaysReadableUnderALease(t *testing.T) {
	conform(t, func(t *testing.T, s *subject) {
		loaded := s.lease(LeaseToRead, "k", StateGranted)
		s.fill(loaded, "old", nil)
		refresh := s.lease(LeaseToRefresh, "k", StateGranted)
		if got, want := refresh.Granted.Origin, loaded.Granted.NewOrigin(); got != want {
			t.Errorf("the refresh inherits origin %d, want %d", got, want)
		}
		s.lease(LeaseToRefresh, "k", StateLeased)
		s.holds("k", "old")
		s.lease(LeaseToWrite, "k", StateGranted)
		s.holds("k", "old")
	})
}

func TestStore_ReleaseFreesOnlyItsOwnLease(t *testing.T) {
	conform(t, func(t *testing.T, s *subject) {
		first := s.lease(LeaseToWrite, "k", StateGranted)
		second := s.lease(LeaseToWrite, "k", StateGranted)
		s.KeepRenewed(s.ctx, []HeldLease{second.Granted.Held()}).Stop()
		if left := s.Release(s.ctx, []HeldLease{first.Granted.Held()}); len(left) != 0 {
			t.Errorf("%d releases are unconfirmed", len(left))
		}
		s.lease(LeaseToRead, "k", StateWriting)
		s.Abandon(s.ctx, []HeldLease{second.Granted.Held()})
		s.settle()
		s.lease(LeaseToRead, "k", StateGranted)
	})
}

func TestStore_OverlappingWritesBothSucceed(t *testing.T) {
	conform(t, func(t *testing.T, s *subject) {
		overlap := func(f *Fill) { f.Overlap = time.Minute }
		first := s.lease(LeaseToWrite, "k", StateGranted)
		second := s.lease(LeaseToWrite, "k", StateGranted)
		s.fill(first, "first", nil, overlap)
		s.holds("k", "first")
		s.fill(second, "second", nil, overlap)
		s.holds("k", "second")
	})
}

func TestStore_HigherVersionIsProtectedUntilInvalidated(t *testing.T) {
	conform(t, func(t *testing.T, s *subject) {
		version := func(n uint64) func(*Fill) { return func(f *Fill) { f.Version = n } }
		s.set("k", "two", version(2))
		s.fill(s.lease(LeaseToWrite, "k", StateGranted), "one", ErrOlder, version(1))
		s.holds("k", "two")
		s.set("k", "two again", version(2))
		s.delete("k")
		s.set("k", "one", version(1))
		s.holds("k", "one")
	})
}

func TestStore_DeleteOfAFailedWriteSparesALaterOne(t *testing.T) {
	conform(t, func(t *testing.T, s *subject) {
		failed := s.lease(LeaseToWrite, "k", StateGranted)
		s.set("k", "later")
		s.delete("k", Cutoff{Extent: UpToTime(failed.Granted.At)})
		s.holds("k", "later")
		failed = s.lease(LeaseToWrite, "k", StateGranted)
		s.delete("k", Cutoff{Extent: UpToTime(failed.Granted.At)})
		s.holds("k", absent)
		s.lease(LeaseToRead, "k", StateGranted)
	})
}

func TestStore_EntriesExpire(t *testing.T) {
	conform(t, func(t *testing.T, s *subject) {
		s.set("ttl", "v", func(f *Fill) { f.TTL = time.Millisecond })
		s.set("capped", "v", func(f *Fill) { f.Expires = s.clock.Now().Add(time.Millisecond) })
		time.Sleep(3 * time.Millisecond) // the passage of time is the subject
		s.holds("ttl", absent)
		s.holds("capped", absent)
	})
}

func TestStore_ChangesLeaveLagMarkers(t *testing.T) {
	conform(t, func(t *testing.T, s *subject) {
		check := func(want map[string]bool) {
			t.Helper()
			for key, marked := range want {
				left := time.Duration(s.LagEnds(s.ctx, []string{s.prefix + key})[0] - s.clock.Now())
				if marked != (left > testLag/2) || left > testLag {
					t.Errorf("the marker of %q lasts for %v; want a marker: %v", key, left, marked)
				}
			}
		}
		s.fill(s.lease(LeaseToRead, "loaded", StateGranted), "v", nil)
		s.set("written", "v")
		s.delete("deleted")
		check(map[string]bool{"loaded": false, "written": true, "deleted": true})
		if _, err := s.AdvanceEpoch(s.ctx, s.send, false); err != nil {
			t.Fatal(err)
		}
		check(map[string]bool{"loaded": true})
	})
}

func TestTagSet_NumbersInvalidations(t *testing.T) {
	conform(t, func(t *testing.T, s *subject) {
		const keep = 16
		set := s.backend.NewTagSet(s.prefix+"tags", keep)
		invalidate := func(hashes ...uint64) TagChanges {
			t.Helper()
			changes, err := set.Invalidate(s.ctx, s.send, 0, TagMembers(hashes))
			if err != nil {
				t.Fatal(err)
			}
			return changes
		}
		began := s.clock.Now()
		first, second := invalidate(1, 2), invalidate(2, 3)
		if first.Number <= first.Floor || second.Number <= first.Number || second.Tags[3] != second.Number {
			t.Fatalf("first %+v, second %+v", first, second)
		}
		found, err := set.Lookup(s.ctx, 0, []uint64{1, 2, 4})
		if want := map[uint64]uint64{1: first.Number, 2: second.Number}; err != nil || !maps.Equal(found.Tags, want) {
			t.Errorf("Lookup = %v, %v, want %v", found.Tags, err, want)
		}
		since, next, err := set.Since(s.ctx, second.Number, 0, 100, nil)
		if err != nil || next != 0 || since.Number != second.Number || !maps.Equal(since.Tags, second.Tags) {
			t.Errorf("Since = %+v, %d, %v, want %v", since, next, err, second.Tags)
		}
		if byTag, _ := set.LagEnds(s.ctx, 0, []uint64{1, 4}, testLag, began); byTag[1] <= began || byTag[4] != 0 {
			t.Errorf("LagEnds = %v, want a marker only for tag 1", byTag)
		}

		// A tag that no longer fits must be covered by the floor.
		for hash := range uint64(2 * keep) {
			invalidate(100 + hash)
		}
		if found, err = set.Lookup(s.ctx, 0, []uint64{3}); err != nil || len(found.Tags) != 0 || found.Floor < second.Number {
			t.Errorf("after trimming, Lookup = %+v, %v, want a floor of at least %d", found, err, second.Number)
		}
		if all := invalidate(); all.Floor != all.Number || all.Number <= found.Number {
			t.Errorf("invalidating all tags returned %+v after number %d", all, found.Number)
		}
	})
}
