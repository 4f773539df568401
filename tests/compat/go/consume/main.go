// The Go consumers of tests/mirroring; see programs.py there.
//
//	consume franz-go|kafka-go BOOTSTRAP TOPIC GROUP COUNT
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func franz(seeds []string, topic, group string, count int) {
	options := []kgo.Opt{kgo.SeedBrokers(seeds...), kgo.ConsumeTopics(topic),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, nil))}
	if group != "" {
		options = append(options, kgo.ConsumerGroup(group), kgo.DisableAutoCommit())
	}
	client, err := kgo.NewClient(options...)
	must(err)
	defer client.Close()
	for count > 0 {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(_ string, _ int32, err error) { log.Print(err) })
		fetches.EachRecord(func(record *kgo.Record) { fmt.Printf("%d %s\n", record.Offset, record.Value) })
		count -= fetches.NumRecords()
		if group != "" && fetches.NumRecords() > 0 {
			must(client.CommitUncommittedOffsets(context.Background()))
		}
	}
}

func segmentio(seeds []string, topic, group string, count int) {
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: seeds, Topic: topic, GroupID: group, MaxWait: 2 * time.Second})
	for range count {
		record, err := reader.ReadMessage(context.Background())
		must(err)
		fmt.Printf("%d %s\n", record.Offset, record.Value)
	}
	must(reader.Close())
}

func main() {
	count, err := strconv.Atoi(os.Args[5])
	must(err)
	consume := map[string]func([]string, string, string, int){"franz-go": franz, "kafka-go": segmentio}[os.Args[1]]
	consume(strings.Split(os.Args[2], ","), os.Args[3], strings.TrimPrefix(os.Args[4], "-"), count)
}
