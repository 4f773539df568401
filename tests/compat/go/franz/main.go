// The scripted franz-go client, old and new. Usage: franz BOOTSTRAP [CASE...]
package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"ottla/compat/check"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

var seeds = kgo.SeedBrokers(strings.Split(os.Args[1], ",")...)

func client(options ...kgo.Opt) *kgo.Client {
	if check.User != "" {
		options = append(options, kgo.DialTLSConfig(check.TLS()), kgo.SASL(plain.Auth{User: check.User, Pass: check.User}.AsMechanism()))
	}
	// Cases wait for changes of topics, which a client that asks every few seconds sees late.
	c, err := kgo.NewClient(append([]kgo.Opt{seeds, kgo.MetadataMinAge(50 * time.Millisecond)}, options...)...)
	check.Must(err, "client")
	return c
}

func member(group, topic string, options ...kgo.Opt) *kgo.Client {
	return client(append([]kgo.Opt{kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.SessionTimeout(6 * time.Second),
		kgo.HeartbeatInterval(300 * time.Millisecond)}, options...)...)
}

func reader(topic string, from int64) *kgo.Client {
	return client(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(from)}}))
}

func withAdmin(work func(context.Context, *kadm.Client)) {
	ctx, cancel := context.WithTimeout(context.Background(), check.Limit)
	defer cancel()
	c := client()
	defer c.Close()
	work(ctx, kadm.NewClient(c))
}

func newTopic(name string, partitions int32, configs map[string]*string) string {
	topic := check.Unique(name)
	withAdmin(func(ctx context.Context, a *kadm.Client) {
		made, err := a.CreateTopics(ctx, partitions, check.Replicas(), configs, topic)
		check.Must(err, "create topic")
		check.Must(made[topic].Err, "create topic")
	})
	return topic
}

func sendWith(p *kgo.Client, topic string, list []string) {
	ctx, cancel := context.WithTimeout(context.Background(), check.Limit)
	defer cancel()
	records := make([]*kgo.Record, len(list))
	for i, value := range list {
		records[i] = &kgo.Record{Topic: topic, Value: []byte(value)}
	}
	check.Must(p.ProduceSync(ctx, records...).FirstErr(), "produce")
}

func send(topic string, list []string, options ...kgo.Opt) {
	p := client(append([]kgo.Opt{kgo.RecordPartitioner(kgo.ManualPartitioner())}, options...)...)
	defer p.Close()
	sendWith(p, topic, list)
}

// read returns `count` records, and fails where another one follows within half a second.
func read(c *kgo.Client, count int) []*kgo.Record {
	var got []*kgo.Record
	poll := func(span time.Duration) {
		ctx, cancel := context.WithTimeout(context.Background(), span)
		defer cancel()
		fetches := c.PollFetches(ctx)
		for _, e := range fetches.Errors() {
			// What a member tells of a broker that is away is no end: it joins again.
			// (The oldest versions have no name for it.)
			if ctx.Err() == nil && fmt.Sprintf("%T", e.Err) != "*kgo.ErrGroupSession" {
				check.Fail("fetch: %v", e.Err)
			}
		}
		got = append(got, fetches.Records()...)
	}
	for deadline := time.Now().Add(check.Limit); len(got) < count && time.Now().Before(deadline); {
		poll(time.Second)
	}
	poll(500 * time.Millisecond)
	check.Same(len(got), count, "records")
	return got
}

func texts(records []*kgo.Record) []string {
	all := make([]string, len(records))
	for i, r := range records {
		all[i] = string(r.Value)
	}
	return all
}

func offsets(records []*kgo.Record) (all []int64) {
	for _, r := range records {
		all = append(all, r.Offset)
	}
	return all
}

// A member of a group that notes which partitions it holds, and how often that changed.
type holder struct {
	*kgo.Client
	mutex   sync.Mutex
	held    []int32
	changes int
}

func hold(group, topic string, options ...kgo.Opt) *holder {
	h := &holder{}
	note := func(change func(of []int32)) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, parts map[string][]int32) {
			h.mutex.Lock()
			defer h.mutex.Unlock()
			if len(parts[topic]) > 0 {
				h.changes++
				change(parts[topic])
			}
		}
	}
	forget := note(func(gone []int32) {
		h.held = slices.DeleteFunc(h.held, func(p int32) bool { return slices.Contains(gone, p) })
	})
	got := note(func(more []int32) { h.held = append(h.held, more...) })
	h.Client = member(group, topic, append([]kgo.Opt{kgo.OnPartitionsAssigned(got),
		kgo.OnPartitionsRevoked(forget), kgo.OnPartitionsLost(forget)}, options...)...)
	return h
}

func (h *holder) now() ([]int32, int) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	return slices.Sorted(slices.Values(h.held)), h.changes
}

func shared(members ...*holder) bool {
	var all []int32
	for _, m := range members {
		held, _ := m.now()
		if len(held) != 4/len(members) {
			return false
		}
		all = append(all, held...)
	}
	slices.Sort(all)
	return slices.Equal(all, []int32{0, 1, 2, 3})
}

func produceConsume() {
	topic := newTopic("go-plain", 3, nil)
	list, header := check.Values(topic, 1000, "v"), kgo.RecordHeader{Key: "h", Value: []byte("\x00\xff")}
	p := client()
	defer p.Close()
	records := make([]*kgo.Record, len(list))
	for i, value := range list {
		records[i] = &kgo.Record{Topic: topic, Key: []byte("k"), Value: []byte(value), Headers: []kgo.RecordHeader{header}}
	}
	check.Must(p.ProduceSync(context.Background(), records...).FirstErr(), "produce")
	c := member(check.Unique("g"), topic)
	defer c.Close()
	got := read(c, 1000)
	check.Same(texts(got), list, "values")
	check.Same(offsets(got)[999], 999, "last offset: a key stays in its partition")
	check.Same(got[0].Headers, []kgo.RecordHeader{header}, "headers")
}

func codecs() {
	for name, codec := range map[string]kgo.CompressionCodec{"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(),
		"snappy": kgo.SnappyCompression(), "lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression()} {
		topic := newTopic("go-"+name, 1, nil)
		list := check.Values(topic, 500, strings.Repeat(name, 20))
		send(topic, list, kgo.ProducerBatchCompression(codec), kgo.ProducerLinger(20*time.Millisecond))
		c := reader(topic, 0)
		got := read(c, 500)
		c.Close()
		check.Same(texts(got), list, name)
	}
}

func idempotent() {
	topic := newTopic("go-idempotent", 1, nil)
	list := check.Values(topic, 2000, "v")
	p := client(kgo.MaxBufferedRecords(100), kgo.ProducerLinger(0))
	defer p.Close()
	for part := range slices.Chunk(list, 20) {
		sendWith(p, topic, part)
	}
	id, _, err := p.ProducerID(context.Background())
	check.Must(err, "producer id")
	got := read(reader(topic, 0), 2000)
	check.Same(texts(got), list, "values")
	check.Same([]int64{got[0].ProducerID, got[1999].ProducerID}, []int64{id, id}, "the producer's id in the log")
}

func rebalance() { balance(kgo.RangeBalancer()) }

func cooperative() { balance(kgo.CooperativeStickyBalancer()) }

func balance(balancer kgo.GroupBalancer) {
	topic, group := newTopic("go-rebalance", 4, nil), check.Unique("g")
	one := hold(group, topic, kgo.Balancers(balancer))
	defer one.Close()
	check.Until("one has all", func() bool { return shared(one) })
	two := hold(group, topic, kgo.Balancers(balancer))
	check.Until("two have a half each", func() bool { return shared(one, two) })
	two.Close()
	check.Until("one has all again", func() bool { return shared(one) })
}

// A static member that comes back takes its partitions up, and the others do not notice.
func staticMember() {
	topic, group := newTopic("go-static", 4, nil), check.Unique("g")
	one, two := hold(group, topic, kgo.InstanceID("one")), hold(group, topic, kgo.InstanceID("two"))
	defer one.Close()
	check.Until("two have a half each", func() bool { return shared(one, two) })
	before, _ := two.now()
	_, changes := one.now()
	two.Close()
	back := hold(group, topic, kgo.InstanceID("two"))
	defer back.Close()
	check.Until("it has what it had", func() bool { held, _ := back.now(); return slices.Equal(held, before) })
	_, after := one.now()
	check.Same(after, changes, "changes that the other member saw")
}

func seek() {
	// Recent, because retention would delete older records during the case.
	topic, start := newTopic("go-seek", 1, nil), time.Now().Add(-time.Hour).Truncate(time.Second)
	p := client()
	defer p.Close()
	for i, value := range check.Values(topic, 100, "") {
		record := &kgo.Record{Topic: topic, Value: []byte(value), Timestamp: start.Add(time.Duration(i) * time.Second)}
		p.Produce(context.Background(), record, nil)
	}
	check.Must(p.Flush(context.Background()), "flush")
	c := reader(topic, 0)
	defer c.Close()
	read(c, 100)
	c.SetOffsets(map[string]map[int32]kgo.EpochOffset{topic: {0: {Epoch: -1, Offset: 42}}})
	check.Same(texts(read(c, 58))[0], check.Values(topic, 100, "")[42], "after seek to 42")
	withAdmin(func(ctx context.Context, a *kadm.Client) {
		found, err := a.ListOffsetsAfterMilli(ctx, start.UnixMilli()+69_500, topic)
		check.Must(err, "offset for a time")
		at, _ := found.Lookup(topic, 0)
		check.Same(at.Offset, 70, "offset for a time")
	})
}

func commits() {
	topic, group := newTopic("go-commits", 1, nil), check.Unique("g")
	send(topic, check.Values(topic, 100, "v"))
	first := member(group, topic)
	got := read(first, 100)
	check.Must(first.CommitRecords(context.Background(), got[59]), "commit")
	first.Close()
	second := member(group, topic)
	defer second.Close()
	check.Same(texts(read(second, 40))[0], check.Values(topic, 100, "v")[60], "first after the commit")
	withAdmin(func(ctx context.Context, a *kadm.Client) {
		committed, err := a.FetchOffsets(ctx, group)
		check.Must(err, "committed offsets")
		at, _ := committed.Lookup(topic, 0)
		check.Same(at.At, 60, "committed")
	})
}

func admin() {
	hour := "3600000"
	topic := newTopic("go-admin", 2, map[string]*string{"retention.ms": &hour})
	withAdmin(func(ctx context.Context, a *kadm.Client) {
		var described kadm.ResourceConfigs
		var err error
		check.Until("the broker knows the topic", func() bool {
			described, err = a.DescribeTopicConfigs(ctx, topic)
			check.Must(err, "describe configs")
			return described[0].Err != kerr.UnknownTopicOrPartition
		})
		_, err = described.On(topic, func(r *kadm.ResourceConfig) error {
			at := slices.IndexFunc(r.Configs, func(c kadm.Config) bool { return c.Key == "retention.ms" })
			check.Same(r.Configs[at].MaybeValue(), hour, "retention.ms")
			return r.Err
		})
		check.Must(err, "describe configs")
		grown, err := a.CreatePartitions(ctx, 3, topic)
		check.Must(err, "create partitions")
		check.Must(grown[topic].Err, "create partitions")
		count := func() int {
			topics, err := a.ListTopics(ctx, topic)
			check.Must(err, "list topics")
			return len(topics[topic].Partitions)
		}
		check.Until("five partitions", func() bool { return count() == 5 })
		_, err = a.DeleteTopics(ctx, topic)
		check.Must(err, "delete topic")
		check.Until("no topic", func() bool { return count() == 0 })
		refused, err := a.CreateTopics(ctx, 1, 1, nil, "not/legal")
		check.Must(err, "create topic")
		check.Same(refused["not/legal"].Err, error(kerr.InvalidTopicException), "error of a bad name")
	})
}

func restart() {
	topic, group := newTopic("go-restart", 1, nil), check.Unique("g")
	p, c := client(), member(group, topic)
	defer p.Close()
	sendWith(p, topic, check.Values(topic, 500, "v"))
	got := read(c, 500)
	check.Must(c.CommitRecords(context.Background(), got[499]), "commit")
	check.RestartBroker()
	sendWith(p, topic, check.Values(topic, 500, "w"))
	got = append(got, read(c, 500)...)
	check.Same(texts(got), append(check.Values(topic, 500, "v"), check.Values(topic, 500, "w")...), "values")
	check.Same(offsets(got)[999], 999, "last offset")
	check.Must(c.CommitRecords(context.Background(), got[299]), "commit")
	c.Close()
	again := member(group, topic)
	defer again.Close()
	check.Same(texts(read(again, 700))[0], check.Values(topic, 500, "v")[300], "first after the committed offset")
}

func main() {
	check.Run([]check.Case{
		{"produce-consume", produceConsume}, {"codecs", codecs}, {"idempotent", idempotent}, {"rebalance", rebalance},
		{"cooperative", cooperative}, {"static-member", staticMember}, {"seek", seek}, {"commits", commits},
		{"admin", admin}, {"restart", restart},
	})
}
