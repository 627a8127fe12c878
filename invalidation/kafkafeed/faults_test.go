package kafkafeed_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/invalidation/kafkafeed"
)

// produceTo writes records to one partition. They concern another row than the one that the tests read.
func (w *world) produceTo(t *testing.T, partition int32, count int, padding string) {
	t.Helper()
	producer, err := kgo.NewClient(kgo.SeedBrokers(w.kafka.ListenAddrs()...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	must(t, err)
	defer producer.Close()
	for range count {
		value := strings.ReplaceAll(event("u"), `"id":1`, `"id":9`) + padding
		must(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Partition: partition, Value: []byte(value)}).FirstErr())
	}
}

// awaitCommitted waits until the group has committed the ends of all partitions.
func (w *world) awaitCommitted(t *testing.T) {
	t.Helper()
	admin := kadm.NewClient(w.producer)
	feedtest.Eventually(t, "the offsets are committed", func() bool {
		groups, err := admin.ListGroups(t.Context())
		must(t, err)
		if len(groups) == 0 {
			return false
		}
		committed, err := admin.FetchOffsets(t.Context(), groups.Groups()[0])
		return err == nil && !slices.ContainsFunc(w.kafka.PartitionInfos(topic), func(p *kfake.PartitionInfo) bool {
			at, known := committed.Lookup(topic, p.Partition)
			return !known || at.At != p.HighWatermark
		})
	})
}

func (w *world) awaitFinding(t *testing.T, text string) {
	t.Helper()
	feedtest.Eventually(t, "the finding "+text, func() bool { return strings.Contains(fmt.Sprint(w.products.Client().Check(t.Context())), text) })
}

// answerFetches makes the broker send a damaged batch to each fetch of partition 0 at the offset.
func (w *world) answerFetches(offset int64, batch []byte) {
	w.kafka.ControlKey(int16(kmsg.Fetch), func(request kmsg.Request) (kmsg.Response, error, bool) {
		w.kafka.KeepControl()
		for _, asked := range request.(*kmsg.FetchRequest).Topics {
			for _, p := range asked.Partitions {
				if p.Partition == 0 && p.FetchOffset == offset {
					answer := kmsg.NewFetchResponseTopicPartition()
					answer.HighWatermark = offset + 1
					answer.RecordBatches = batch
					response := request.ResponseKind().(*kmsg.FetchResponse)
					response.Topics = []kmsg.FetchResponseTopic{{Topic: asked.Topic, TopicID: asked.TopicID, Partitions: []kmsg.FetchResponseTopicPartition{answer}}}
					return response, nil, true
				}
			}
		}
		return nil, nil, false
	})
}

func batchWithoutChecksum(offset int64) []byte {
	batch := kmsg.RecordBatch{FirstOffset: offset, Magic: 2, NumRecords: 1, Records: []byte("damaged")}
	const uncounted = 12 // the offset and the length
	batch.Length = int32(len(batch.AppendTo(nil)) - uncounted)
	return batch.AppendTo(nil)
}

// A partition that cannot continue at its offset must neither stop the feed nor empty the caches more than once.
func TestGap_InvalidatesOnceAndContinues(t *testing.T) {
	t.Parallel()
	const read = 10 // before the fault
	for name, fault := range map[string]func(*testing.T, *world){
		"the broker has lost six records": func(t *testing.T, w *world) {
			must(t, w.kafka.MoveTopicPartition(topic, 0, 0)) // a new leader epoch
			w.kafka.ControlKey(int16(kmsg.OffsetForLeaderEpoch), func(request kmsg.Request) (kmsg.Response, error, bool) {
				w.kafka.KeepControl()
				response := request.ResponseKind().(*kmsg.OffsetForLeaderEpochResponse)
				answer := kmsg.OffsetForLeaderEpochResponseTopic{Topic: topic}
				lost := false
				for _, p := range request.(*kmsg.OffsetForLeaderEpochRequest).Topics[0].Partitions {
					answer.Partitions = append(answer.Partitions, kmsg.OffsetForLeaderEpochResponseTopicPartition{Partition: p.Partition, EndOffset: read - 6})
					lost = lost || p.Partition == 0 && p.LeaderEpoch == 0
				}
				response.Topics = append(response.Topics, answer)
				return response, nil, lost
			})
		},
		"a wrong checksum": func(_ *testing.T, w *world) { w.answerFetches(read, batchWithoutChecksum(read)) },
		"a wrong length":   func(_ *testing.T, w *world) { w.answerFetches(read, batchWithoutChecksum(read)[:30]) },
		"a batch that is too large": func(t *testing.T, w *world) {
			w.produceTo(t, 0, 1, strings.Repeat(" ", 1<<18))
		},
		"the broker cannot read its log": func(_ *testing.T, w *world) {
			w.kafka.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Partitions: []int32{0}, Err: kerr.CorruptMessage, Count: -1, When: func(r kmsg.Request) bool {
				return slices.ContainsFunc(r.(*kmsg.FetchRequest).Topics, func(asked kmsg.FetchRequestTopic) bool {
					return slices.ContainsFunc(asked.Partitions, func(p kmsg.FetchRequestTopicPartition) bool { return p.FetchOffset == read })
				})
			}})
		},
		"the offsets have expired": func(t *testing.T, w *world) {
			_, err := kadm.NewClient(w.producer).DeleteGroup(t.Context(), w.group(t).Group)
			must(t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			_, stop := w.run(t)
			w.awaitCommitted(t)
			w.produceTo(t, 0, read, "")
			w.awaitCommitted(t)
			stop()
			w.get(t, 1)
			w.number.Store(1)
			fault(t, w)
			w.produceTo(t, 0, 50, "")

			f := w.runWith(t, w.products, kafkafeed.Config{Options: []kgo.Opt{kgo.MaxDecompressBatchBytes(1 << 17)}})
			feedtest.Eventually(t, "the feed catches up", func() bool { return f.Stats().CaughtUp })
			if w.get(t, 1) != 1 {
				t.Error("the old row is left")
			}
			w.awaitChange(t, topic, 0)
			w.awaitChange(t, topic, 1)
			if s := f.Stats(); s.Whole != 1 || s.Problem != nil {
				t.Errorf("Stats = %+v, want one full invalidation", s)
			}
		})
	}
}

func TestRun_ReadsTheOtherPartitions(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		keys    []kmsg.Key
		err     *kerr.Error
		finding string
	}{
		"no leader":           {[]kmsg.Key{kmsg.Metadata, kmsg.ListOffsets, kmsg.Fetch, kmsg.OffsetForLeaderEpoch}, kerr.LeaderNotAvailable, "every partition has a leader"},
		"a failed disk":       {[]kmsg.Key{kmsg.ListOffsets, kmsg.Fetch}, kerr.KafkaStorageError, "every partition has a leader"},
		"an unexpected error": {[]kmsg.Key{kmsg.Fetch}, kerr.UnknownServerError, "refused to send records"},
		"another compression": {[]kmsg.Key{kmsg.Fetch}, kerr.UnsupportedCompressionType, "refused to send records"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			fault := w.kafka.Fault(kfake.Fault{Keys: c.keys, Partitions: []int32{0}, Err: c.err, Count: -1})
			f, _ := w.run(t)
			feedtest.Eventually(t, "the group has begun", func() bool { return f.Stats().Whole > 0 })
			w.awaitFinding(t, c.finding)
			w.awaitChange(t, topic, 1)
			if f.Stats().Current {
				t.Error("the feed counts as current")
			}
			fault.Remove()
			feedtest.Eventually(t, "the feed is current", func() bool { return f.Stats().Current })
			w.awaitChange(t, topic, 0)
			if n := f.Stats().Whole; n > 2 {
				t.Errorf("%d full invalidations, want at most one for each partition", n)
			}
		})
	}
}

// Each of these errors occurs once, in a group that has offsets.
func TestRun_RecoversWithoutAGap(t *testing.T) {
	t.Parallel()
	coordinator := []*kerr.Error{kerr.CoordinatorLoadInProgress, kerr.CoordinatorNotAvailable, kerr.NotCoordinator, kerr.UnknownServerError}
	member := []*kerr.Error{kerr.UnknownMemberID, kerr.IllegalGeneration, kerr.RebalanceInProgress, kerr.FencedInstanceID}
	leader := []*kerr.Error{kerr.NotLeaderForPartition, kerr.FencedLeaderEpoch, kerr.UnknownLeaderEpoch, kerr.UnknownTopicOrPartition, kerr.KafkaStorageError, kerr.UnknownServerError}
	for key, errs := range map[kmsg.Key][]*kerr.Error{
		kmsg.Fetch:                slices.Concat(leader, []*kerr.Error{kerr.ReplicaNotAvailable, kerr.OffsetNotAvailable, kerr.UnknownTopicID, kerr.InconsistentTopicID}),
		kmsg.OffsetForLeaderEpoch: leader,
		kmsg.OffsetFetch:          slices.Concat(coordinator, []*kerr.Error{kerr.UnstableOffsetCommit}),
		kmsg.OffsetCommit:         slices.Concat(coordinator, member, []*kerr.Error{kerr.RequestTimedOut, kerr.OffsetMetadataTooLarge, kerr.InvalidCommitOffsetSize}),
		kmsg.JoinGroup:            slices.Concat(coordinator, []*kerr.Error{kerr.UnknownMemberID, kerr.GroupMaxSizeReached}),
		kmsg.SyncGroup:            slices.Concat(coordinator, member),
		kmsg.Heartbeat:            slices.Concat(coordinator, member),
	} {
		t.Run(key.Name(), func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			_, stop := w.run(t)
			w.awaitCommitted(t)
			stop()
			for _, err := range errs {
				t.Log(err)
				fault := w.kafka.Fault(kfake.Fault{Keys: []kmsg.Key{key}, Err: err})
				f, stop := w.run(t)
				w.produceTo(t, 0, 1, "")
				feedtest.Eventually(t, "the broker returns "+err.Message, func() bool { return fault.Hits() > 0 })
				w.awaitChange(t, topic, 0)
				w.awaitCommitted(t)
				stop()
				if n := f.Stats().Whole; n != 0 {
					t.Errorf("%s: %d full invalidations", err.Message, n)
				}
			}
		})
	}
}

func TestRun_ReturnsErrorsThatNeedAnOperator(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		key    kmsg.Key
		err    *kerr.Error
		advice string
	}{
		{kmsg.Metadata, kerr.TopicAuthorizationFailed, "Read and Describe on the topics"},
		{kmsg.JoinGroup, kerr.GroupAuthorizationFailed, "Read on groups"},
		{kmsg.OffsetCommit, kerr.GroupAuthorizationFailed, "Read on groups"},
		{kmsg.JoinGroup, kerr.InvalidSessionTimeout, "kgo.SessionTimeout"},
		{kmsg.JoinGroup, kerr.InconsistentGroupProtocol, "kgo.Balancers"},
	} {
		t.Run(c.key.Name()+" "+c.err.Message, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.kafka.Fault(kfake.Fault{Keys: []kmsg.Key{c.key}, Err: c.err, Count: -1})
			f, err := kafkafeed.New(kafkafeed.Config{Brokers: w.kafka.ListenAddrs(), Topics: []string{topic}, Group: "shop", Logger: slog.New(slog.DiscardHandler)})
			must(t, err)
			kafkafeed.Keys(f, "products", w.products, func(r kafkafeed.Row) (int64, error) { return r.Int64("id") })
			ctx, cancel := context.WithCancel(t.Context())
			ended := make(chan error, 1)
			go func() { ended <- f.Run(ctx) }()
			feedtest.Eventually(t, "the advice", func() bool { // Run retries an error that follows its first report
				problem := f.Stats().Problem
				return errors.Is(problem, feed.ErrSetup) && strings.Contains(problem.Error(), c.advice)
			})
			cancel()
			<-ended
		})
	}
}

// silentConn drops what is written to it while its broker hangs.
type silentConn struct {
	net.Conn
	hangs *atomic.Bool
}

func (c silentConn) Write(p []byte) (int, error) {
	if c.hangs.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// Requests for metadata go to any broker. One of them waiting must not hold up the records of the others.
func TestRun_ReadsWhileAnotherBrokerHangs(t *testing.T) {
	t.Parallel()
	w := newWorld(t, kfake.NumBrokers(2))
	must(t, errors.Join(w.kafka.MoveTopicPartition(topic, 0, 0), w.kafka.MoveTopicPartition(topic, 1, 1)))
	_, stop := w.run(t)
	w.awaitCommitted(t)
	group := w.group(t).Group
	stop()
	healthy := w.kafka.CoordinatorFor(group)
	producer, err := kgo.NewClient(kgo.SeedBrokers(w.kafka.ListenAddrs()...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	must(t, err)
	defer producer.Close()
	produce := func() {
		must(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Partition: healthy, Value: []byte(event("u"))}).FirstErr())
	}
	produce()

	var hangs, never atomic.Bool
	f := w.runWith(t, w.products, kafkafeed.Config{Options: []kgo.Opt{kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if address == w.kafka.ListenAddrs()[healthy] {
			return silentConn{conn, &never}, err
		}
		return silentConn{conn, &hangs}, err
	})}})
	feedtest.Eventually(t, "the feed is current", func() bool { return f.Stats().Current })
	hangs.Store(true)
	for range 3 {
		w.awaitFinding(t, "every broker replies")
		w.get(t, 1)
		want := w.number.Add(1)
		produce()
		feedtest.Eventually(t, "the invalidation", func() bool { return w.get(t, 1) == want })
	}
	if problem := f.Stats().Problem; problem != nil {
		t.Error(problem)
	}
}

func TestGap_IsNotRepeatedWithoutNewRecords(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	fault := w.kafka.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Partitions: []int32{0}, Err: kerr.CorruptMessage, Count: -1})
	commits := w.kafka.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Partitions: []int32{0}, Observe: true, Count: -1})
	f, _ := w.run(t)
	feedtest.Eventually(t, "the gap has been closed three times", func() bool { return commits.Hits() >= 3 })
	if n := f.Stats().Whole; n != 1 || fault.Hits() == 0 {
		t.Errorf("%d full invalidations after %d failed fetches", n, fault.Hits())
	}
	w.awaitChange(t, topic, 0)
}

func TestRun_ReturnsWhileTheBrokerHangs(t *testing.T) {
	t.Parallel()
	for _, from := range []kmsg.Key{kmsg.JoinGroup, kmsg.OffsetCommit, kmsg.Heartbeat} {
		t.Run(from.Name(), func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			var hangs atomic.Bool
			w.kafka.ControlKey(int16(from), func(kmsg.Request) (kmsg.Response, error, bool) {
				hangs.Store(true)
				return nil, nil, true // no reply
			})
			dial := func(ctx context.Context, network, address string) (net.Conn, error) {
				conn, err := new(net.Dialer).DialContext(ctx, network, address)
				return silentConn{conn, &hangs}, err
			}
			f, err := kafkafeed.New(kafkafeed.Config{
				Brokers: w.kafka.ListenAddrs(), Topics: []string{topic}, Group: "shop", Logger: slog.New(slog.DiscardHandler),
				Options: []kgo.Opt{kgo.Dialer(dial), kgo.RequestTimeoutOverhead(10 * time.Minute)},
			})
			must(t, err)
			kafkafeed.Keys(f, "products", w.products, func(r kafkafeed.Row) (int64, error) { return r.Int64("id") })
			stop := feedtest.Run(t, f)
			feedtest.Eventually(t, "the broker hangs", hangs.Load)
			var stopped atomic.Bool
			go func() {
				stop()
				stopped.Store(true)
			}()
			feedtest.Eventually(t, "Run returns before a request has timed out", stopped.Load)
		})
	}
}
