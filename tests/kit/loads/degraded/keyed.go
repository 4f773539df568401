// With -fill, a producer writes each of -keys keys once, in large batches, and exits.
// With -updates, it overwrites random ones of them at that many MB/s; one record in a hundred is a tombstone.
// With -follow, a read_committed consumer reads the topic's new records.
// The last two print "DUE NOW BYTES" for each record that was acknowledged or read.

package main

import (
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"math/rand"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	keys       = flag.Int("keys", 0, "")
	valueBytes = flag.Int("value", 4000, "bytes of a value with -keys")
	fill       = flag.Bool("fill", false, "")
	updates    = flag.Float64("updates", 0, "MB/s")
	follow     = flag.Bool("follow", false, "")
)

func keyed(key int, value []byte) *kgo.Record {
	return &kgo.Record{Key: binary.BigEndian.AppendUint64(nil, uint64(key)), Value: value}
}

func mustSucceed(_ *kgo.Record, err error) {
	if err != nil {
		panic(err)
	}
}

func report(record *kgo.Record) {
	fmt.Println(record.Timestamp.UnixMicro(), time.Now().UnixMicro(), len(record.Key)+len(record.Value))
}

func runFill() {
	producer := client(kgo.ProducerBatchMaxBytes(1_000_000), kgo.MaxBufferedBytes(32<<20), kgo.ProducerLinger(100*time.Millisecond))
	value := make([]byte, *valueBytes)
	for key := range *keys {
		producer.Produce(context.Background(), keyed(key, value), mustSucceed)
	}
	mustSucceed(nil, producer.Flush(context.Background()))
}

func runUpdates() {
	producer := client(kgo.MaxBufferedRecords(1<<20), kgo.ProducerLinger(5*time.Millisecond))
	value := make([]byte, *valueBytes)
	for at := time.Now(); ; at = at.Add(time.Duration(float64(len(value)) * 1000 / *updates)) {
		time.Sleep(time.Until(at))
		record := keyed(rand.Intn(*keys), value)
		if rand.Intn(100) == 0 {
			record.Value = nil
		}
		producer.Produce(context.Background(), record, func(record *kgo.Record, err error) {
			mustSucceed(record, err)
			report(record)
		})
	}
}

func runFollow() {
	consumer := client(kgo.ConsumeTopics(*topic), kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(500*time.Millisecond))
	for {
		consumer.PollFetches(context.Background()).EachRecord(report)
	}
}
