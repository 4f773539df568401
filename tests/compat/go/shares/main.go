// The scripted share consumer of franz-go (KIP-932). Usage: shares BOOTSTRAP [CASE...]
package main

import (
	"context"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"ottla/compat/check"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const ofGroup = 32

var seeds = kgo.SeedBrokers(strings.Split(os.Args[1], ",")...)

func client(options ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(append([]kgo.Opt{seeds, kgo.MetadataMinAge(50 * time.Millisecond)}, options...)...)
	check.Must(err, "client")
	return c
}

// newQueue makes a topic with these records, and a group that begins with the first of them.
func newQueue(name string, partitions int32, values func(topic string) []string, settings map[string]string) (topic, group string) {
	topic, group = check.Unique(name), check.Unique("workers")
	ctx, cancel := context.WithTimeout(context.Background(), check.Limit)
	defer cancel()
	c := client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer c.Close()
	made, err := kadm.NewClient(c).CreateTopics(ctx, partitions, 1, nil, topic)
	check.Must(err, "create topic")
	check.Must(made[topic].Err, "create topic")
	resource := kmsg.NewIncrementalAlterConfigsRequestResource()
	resource.ResourceType, resource.ResourceName = ofGroup, group
	for key, value := range settings {
		config := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
		config.Name, config.Value = key, kmsg.StringPtr(value)
		resource.Configs = append(resource.Configs, config)
	}
	alter := kmsg.NewPtrIncrementalAlterConfigsRequest()
	alter.Resources = append(alter.Resources, resource)
	altered, err := alter.RequestWith(ctx, c)
	check.Must(err, "the group's settings")
	check.Same(altered.Resources[0].ErrorCode, 0, "the group's settings")
	var records []*kgo.Record
	for i, value := range values(topic) {
		records = append(records, &kgo.Record{Topic: topic, Partition: int32(i) % partitions, Value: []byte(value)})
	}
	check.Must(c.ProduceSync(ctx, records...).FirstErr(), "produce")
	return topic, group
}

var early = map[string]string{"share.auto.offset.reset": "earliest"}

// work has a member say a word on each record that it gets, until `done` says so.
func work(group, topic string, word func(*kgo.Record) kgo.AckStatus, done func() bool) {
	c := client(kgo.ShareGroup(group), kgo.ConsumeTopics(topic), kgo.ShareAckCallback(
		func(_ *kgo.Client, results kgo.ShareAckResults) {
			if err := results.Error(); err != nil {
				println("acknowledged:", err.Error())
			}
		}))
	defer c.Close()
	check.Until("the last record", func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
		defer cancel()
		c.PollFetches(ctx).EachRecord(func(r *kgo.Record) { r.Ack(word(r)) })
		return done()
	})
	ctx, cancel := context.WithTimeout(context.Background(), check.Limit)
	defer cancel()
	check.Must(c.FlushAcks(ctx), "what was said of records")
}

// Two workers share two partitions: each record is done by one of them, once.
func queue() {
	jobs := func(topic string) []string { return check.Values(topic, 1000, "job") }
	topic, group := newQueue("go-queue", 2, jobs, early)
	wanted := jobs(topic)
	var mutex sync.Mutex
	var done []string
	take := func(r *kgo.Record) kgo.AckStatus {
		mutex.Lock()
		defer mutex.Unlock()
		check.Same(string(r.Value), wanted[2*r.Offset+int64(r.Partition)], "the record of this partition and offset")
		done = append(done, string(r.Value))
		return kgo.AckAccept
	}
	all := func() bool {
		mutex.Lock()
		defer mutex.Unlock()
		return len(done) >= len(wanted)
	}
	workers := make(chan any)
	for range 2 {
		go func() {
			defer func() { workers <- recover() }()
			work(group, topic, take, all)
		}()
	}
	for range 2 {
		if wrong := <-workers; wrong != nil {
			panic(wrong)
		}
	}
	slices.Sort(done)
	slices.Sort(wanted)
	check.Same(done, wanted, "jobs")
}

// Accept, release and reject do what they say; a record that nobody accepts comes as often as the group says.
func words() {
	settings := map[string]string{"share.auto.offset.reset": "earliest", "share.delivery.count.limit": "3"}
	topic, group := newQueue("go-words", 1, func(string) []string { return []string{"accept", "release", "reject"} }, settings)
	seen, said := map[string][]int32{}, map[string]kgo.AckStatus{
		"accept": kgo.AckAccept, "release": kgo.AckRelease, "reject": kgo.AckReject,
	}
	quiet := 0
	work(group, topic, func(r *kgo.Record) kgo.AckStatus {
		quiet = 0
		seen[string(r.Value)] = append(seen[string(r.Value)], r.DeliveryCount())
		return said[string(r.Value)]
	}, func() bool {
		quiet++
		return len(seen) == 3 && len(seen["release"]) >= 3 && quiet > 5
	})
	check.Same(seen, map[string][]int32{"accept": {1}, "release": {1, 2, 3}, "reject": {1}}, "deliveries")
}

// What was accepted does not come again after a restart, and everything else does.
func restart() {
	topic, group := newQueue("go-again", 1, func(topic string) []string { return check.Values(topic, 10, "v") }, early)
	accepted := map[int64]bool{}
	work(group, topic, func(r *kgo.Record) kgo.AckStatus {
		if r.Offset%2 != 0 {
			return kgo.AckRelease
		}
		accepted[r.Offset] = true
		return kgo.AckAccept
	}, func() bool { return len(accepted) == 5 })
	check.RestartBroker()
	var later []int64
	work(group, topic, func(r *kgo.Record) kgo.AckStatus {
		check.Same(string(r.Value), check.Values(topic, 10, "v")[r.Offset], "the record of this offset")
		later = append(later, r.Offset)
		return kgo.AckAccept
	}, func() bool { return len(later) >= 5 })
	slices.Sort(later)
	check.Same(later, []int64{1, 3, 5, 7, 9}, "after the restart")
}

func main() {
	check.Run([]check.Case{{"share-queue", queue}, {"share-words", words}, {"share-restart", restart}})
}
