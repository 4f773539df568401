// The scripted segmentio/kafka-go client, old and new. Usage: segmentio BOOTSTRAP [CASE...]
package main

import (
	"context"
	"os"
	"strings"
	"time"

	"ottla/compat/check"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl/plain"
)

var (
	seeds  = strings.Split(os.Args[1], ",")
	client = &kafka.Client{Addr: kafka.TCP(seeds...), Timeout: check.Limit}
	ctx    = context.Background()
	dialer *kafka.Dialer
)

func newTopic(name string, partitions int) string {
	topic := check.Unique(name)
	answer, err := client.CreateTopics(ctx, &kafka.CreateTopicsRequest{Topics: []kafka.TopicConfig{
		{Topic: topic, NumPartitions: partitions, ReplicationFactor: int(check.Replicas())}}})
	check.Must(err, "create topic")
	check.Must(answer.Errors[topic], "create topic")
	return topic
}

func send(topic string, list []string) {
	w := &kafka.Writer{Addr: kafka.TCP(seeds...), Topic: topic, RequiredAcks: kafka.RequireAll, Balancer: &kafka.Hash{},
		BatchTimeout: 5 * time.Millisecond, Transport: client.Transport}
	records := make([]kafka.Message, len(list))
	for i, value := range list {
		records[i] = kafka.Message{Key: []byte("k"), Value: []byte(value), Headers: []kafka.Header{{Key: "h", Value: []byte("\x00\xff")}}}
	}
	check.Must(w.WriteMessages(ctx, records...), "produce")
	check.Must(w.Close(), "produce")
}

func join(group, topic string) *kafka.Reader {
	return kafka.NewReader(kafka.ReaderConfig{Brokers: seeds, GroupID: group, Topic: topic, StartOffset: kafka.FirstOffset,
		MaxWait: 200 * time.Millisecond, SessionTimeout: 6 * time.Second, HeartbeatInterval: 300 * time.Millisecond,
		RebalanceTimeout: 6 * time.Second, JoinGroupBackoff: 100 * time.Millisecond, Dialer: dialer})
}

func read(r *kafka.Reader, count int) []kafka.Message {
	limited, cancel := context.WithTimeout(ctx, check.Limit)
	defer cancel()
	got := make([]kafka.Message, count)
	for i := range got {
		record, err := r.FetchMessage(limited)
		check.Must(err, "fetch")
		got[i] = record
	}
	return got
}

func produceConsume() {
	topic := newTopic("segmentio-plain", 3)
	list := check.Values(topic, 500, "v")
	send(topic, list)
	r := join(check.Unique("g"), topic)
	defer r.Close()
	got := read(r, 500)
	for i, record := range got {
		check.Same(string(record.Value), list[i], "value")
	}
	check.Same(string(got[0].Key)+string(got[0].Headers[0].Value), "k\x00\xff", "key and header")
}

func commits() {
	topic, group := newTopic("segmentio-commits", 1), check.Unique("g")
	send(topic, check.Values(topic, 100, "v"))
	first := join(group, topic)
	got := read(first, 100)
	check.Must(first.CommitMessages(ctx, got[59]), "commit")
	check.Must(first.Close(), "leave the group")
	second := join(group, topic)
	defer second.Close()
	check.Same(string(read(second, 40)[0].Value), check.Values(topic, 100, "v")[60], "first after the commit")
}

func admin() {
	topic := newTopic("segmentio-admin", 2)
	var described *kafka.DescribeConfigsResponse
	check.Retry("describe configs", func() (err error) {
		described, err = client.DescribeConfigs(ctx, &kafka.DescribeConfigsRequest{Resources: []kafka.DescribeConfigRequestResource{
			{ResourceType: kafka.ResourceTypeTopic, ResourceName: topic, ConfigNames: []string{"retention.ms"}}}})
		if err != nil {
			return err
		}
		return described.Resources[0].Error
	})
	check.Same(described.Resources[0].ConfigEntries[0].ConfigValue, "604800000", "retention.ms")
	_, err := client.CreatePartitions(ctx, &kafka.CreatePartitionsRequest{Topics: []kafka.TopicPartitionsConfig{{Name: topic, Count: 5}}})
	check.Must(err, "create partitions")
	count := func() int {
		metadata, err := client.Metadata(ctx, &kafka.MetadataRequest{Topics: []string{topic}})
		check.Must(err, "metadata")
		return len(metadata.Topics[0].Partitions)
	}
	check.Until("five partitions", func() bool { return count() == 5 })
	_, err = client.DeleteTopics(ctx, &kafka.DeleteTopicsRequest{Topics: []string{topic}})
	check.Must(err, "delete topic")
	check.Until("no topic", func() bool { return count() == 0 })
}

func main() {
	if check.User != "" {
		login := plain.Mechanism{Username: check.User, Password: check.User}
		client.Transport = &kafka.Transport{TLS: check.TLS(), SASL: login}
		dialer = &kafka.Dialer{TLS: check.TLS(), SASLMechanism: login, Timeout: check.Limit}
	}
	check.Run([]check.Case{{"produce-consume", produceConsume}, {"commits", commits}, {"admin", admin}})
}
