// Loads for tests/kit/degraded, and in keyed.go for tests/kit/operations. All end when stdin closes.
//
// Without -bulk, three services send keyed records on a fixed schedule, and a group reads them.
// Each record prints "sent DUE", then "acked DUE NOW" or "failed DUE NOW", and "read DUE NOW", in microseconds since 1970.
// With -bulk, they send full batches at that many MB/s, or as fast as they can, and print the acknowledged bytes every second.
// With -clients, so many producers send them instead, in requests of up to 1 MiB, as Java's and librdkafka's do.
// With -keys, their records update so many keys.
// With -drain, a consumer reads the topic from its start. With -total, these two exit after that many MB.
package main

import (
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"io"
	"math/rand"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	bootstrap = flag.String("bootstrap", "", "")
	topic     = flag.String("topic", "", "")
	rate      = flag.Int("rate", 100, "records a second")
	bulk      = flag.Float64("bulk", 0, "MB/s")
	drain     = flag.Bool("drain", false, "")
	total     = flag.Int64("total", 0, "MB")
	clients   = flag.Int("clients", 0, "")
	batch     = flag.Int("batch", 16384, "bytes of a bulk batch; this is Java's default")
)

func client(options ...kgo.Opt) *kgo.Client {
	// Java's retry timing: franz-go's own would add up to 5 s to every leader change.
	backoff := func(tries int) time.Duration { return min(50*time.Millisecond<<min(tries, 5), time.Second) }
	made, err := kgo.NewClient(append(options, kgo.SeedBrokers(strings.Split(*bootstrap, ",")...), kgo.DefaultProduceTopic(*topic),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.MetadataMinAge(100*time.Millisecond), kgo.ProduceRequestTimeout(30*time.Second),
		kgo.RetryBackoffFn(backoff))...)
	if err != nil {
		panic(err)
	}
	return made
}

// services returns a function that sends a record through one of several producers.
func services(count int, options ...kgo.Opt) func(*kgo.Record, func(error)) {
	var producers []*kgo.Client
	for range count {
		producers = append(producers, client(append(options, kgo.ProducerLinger(5*time.Millisecond))...))
	}
	return func(record *kgo.Record, done func(error)) {
		producers[rand.Intn(len(producers))].Produce(context.Background(), record, func(_ *kgo.Record, err error) { done(err) })
	}
}

var transferred atomic.Int64

func count(bytes int) {
	if *total > 0 && transferred.Add(int64(bytes)) >= *total*1_000_000 {
		os.Exit(0)
	}
}

func runDrain() {
	consumer := client(kgo.ConsumeTopics(*topic))
	for {
		consumer.PollFetches(context.Background()).EachRecord(func(record *kgo.Record) { count(len(record.Value)) })
	}
}

func runBulk() {
	producers := 3
	options := []kgo.Opt{kgo.ProducerBatchMaxBytes(int32(*batch)), kgo.MaxBufferedBytes(32 << 20), kgo.RecordPartitioner(kgo.RoundRobinPartitioner())}
	if *clients > 0 {
		producers, options = *clients, append(options, kgo.BrokerMaxWriteBytes(1<<20))
	}
	send := services(producers, options...)
	var acked atomic.Int64
	go func() {
		for range time.Tick(time.Second) {
			fmt.Println(acked.Swap(0))
		}
	}()
	// One record and the headers fill a batch.
	value := make([]byte, *batch-384)
	for at := time.Now(); ; at = at.Add(time.Duration(float64(len(value)) * 1000 / *bulk)) {
		time.Sleep(time.Until(at))
		record := &kgo.Record{Value: value}
		if *keys > 0 {
			record.Key = binary.BigEndian.AppendUint64(nil, uint64(rand.Intn(*keys)))
		}
		send(record, func(err error) {
			if err == nil {
				acked.Add(int64(len(value)))
				count(len(value))
			}
		})
	}
}

func runApplication() {
	consumer := client(kgo.ConsumerGroup(*topic), kgo.ConsumeTopics(*topic), kgo.FetchMaxWait(500*time.Millisecond))
	go func() {
		for {
			consumer.PollFetches(context.Background()).EachRecord(func(record *kgo.Record) {
				fmt.Println("read", binary.BigEndian.Uint64(record.Key), time.Now().UnixMicro())
			})
		}
	}()
	send := services(3, kgo.MaxBufferedRecords(1<<20))
	for at := time.Now(); ; at = at.Add(time.Second / time.Duration(*rate)) {
		time.Sleep(time.Until(at))
		due := at.UnixMicro()
		fmt.Println("sent", due)
		send(&kgo.Record{Key: binary.BigEndian.AppendUint64(nil, uint64(due)), Value: make([]byte, 1024)}, func(err error) {
			outcome := "acked"
			if err != nil {
				outcome = "failed"
			}
			fmt.Println(outcome, due, time.Now().UnixMicro())
		})
	}
}

func main() {
	flag.Parse()
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()
	switch {
	case *bulk > 0:
		runBulk()
	case *updates > 0:
		runUpdates()
	case *fill:
		runFill()
	case *follow:
		runFollow()
	case *drain:
		runDrain()
	default:
		runApplication()
	}
}
