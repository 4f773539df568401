// The scripted sarama client, old and new. Usage: sarama BOOTSTRAP [CASE...]
package main

import (
	"context"
	"os"
	"strings"
	"sync"
	"time"

	"ottla/compat/check"

	"github.com/IBM/sarama"
)

var seeds = strings.Split(os.Args[1], ",")

func settings() *sarama.Config {
	c := sarama.NewConfig()
	c.Version = sarama.MaxVersion
	if check.User != "" {
		c.Net.TLS.Enable, c.Net.TLS.Config = true, check.TLS()
		c.Net.SASL.Enable, c.Net.SASL.Version = true, sarama.SASLHandshakeV1
		c.Net.SASL.User, c.Net.SASL.Password = check.User, check.User
	}
	c.Metadata.RefreshFrequency = time.Second
	c.Producer.RequiredAcks = sarama.WaitForAll
	c.Producer.Return.Successes = true
	c.Producer.Partitioner = sarama.NewManualPartitioner
	c.Consumer.Offsets.Initial = sarama.OffsetOldest
	c.Consumer.Group.Session.Timeout = 6 * time.Second
	c.Consumer.Group.Heartbeat.Interval = 300 * time.Millisecond
	if c.Version.String() < "3.1" {
		// Otherwise releases of that time commit in a version that Kafka 4 no longer serves (KIP-896).
		c.Consumer.Offsets.Retention = 24 * time.Hour
	}
	return c
}

func withAdmin(work func(sarama.ClusterAdmin)) {
	a, err := sarama.NewClusterAdmin(seeds, settings())
	check.Must(err, "admin")
	defer a.Close()
	work(a)
}

func newTopic(name string, partitions int32) string {
	topic := check.Unique(name)
	withAdmin(func(a sarama.ClusterAdmin) {
		detail := &sarama.TopicDetail{NumPartitions: partitions, ReplicationFactor: check.Replicas()}
		check.Must(a.CreateTopic(topic, detail, false), "create topic")
	})
	return topic
}

func send(topic string, list []string) {
	p, err := sarama.NewSyncProducer(seeds, settings())
	check.Must(err, "producer")
	defer p.Close()
	records := make([]*sarama.ProducerMessage, len(list))
	for i, value := range list {
		records[i] = &sarama.ProducerMessage{Topic: topic, Key: sarama.StringEncoder("k"), Value: sarama.StringEncoder(value),
			Headers: []sarama.RecordHeader{{Key: []byte("h"), Value: []byte("\x00\xff")}}}
	}
	check.Must(p.SendMessages(records), "produce")
	check.Same(records[len(list)-1].Offset, int64(len(list)-1), "last offset")
}

// A member of a group: what it has read, and which partitions it holds.
type member struct {
	mutex sync.Mutex
	got   []*sarama.ConsumerMessage
	held  []int32
	until int
	topic string
	close func()
}

func (m *member) Setup(session sarama.ConsumerGroupSession) error {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	m.held = session.Claims()[m.topic]
	return nil
}

func (m *member) Cleanup(sarama.ConsumerGroupSession) error { return nil }

// Records from the `until`th on are read and not marked as read.
func (m *member) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for record := range claim.Messages() {
		m.mutex.Lock()
		m.got = append(m.got, record)
		if len(m.got) <= m.until {
			session.MarkMessage(record, "note")
		}
		m.mutex.Unlock()
	}
	return nil
}

func (m *member) holds() int {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	return len(m.held)
}

func (m *member) read(count int) []*sarama.ConsumerMessage {
	check.Until("all records", func() bool {
		m.mutex.Lock()
		defer m.mutex.Unlock()
		return len(m.got) >= count
	})
	m.mutex.Lock()
	defer m.mutex.Unlock()
	check.Same(len(m.got), count, "records")
	return m.got
}

func join(group, topic string, until int) *member {
	g, err := sarama.NewConsumerGroup(seeds, group, settings())
	check.Must(err, "group")
	ctx, cancel := context.WithCancel(context.Background())
	m, done := &member{topic: topic, until: until}, make(chan struct{})
	go func() {
		defer close(done)
		for ctx.Err() == nil && g.Consume(ctx, []string{topic}, m) != sarama.ErrClosedConsumerGroup {
		}
	}()
	m.close = func() {
		cancel()
		<-done
		check.Must(g.Close(), "leave the group")
	}
	return m
}

func produceConsume() {
	topic := newTopic("sarama-plain", 3)
	list := check.Values(topic, 500, "v")
	send(topic, list)
	m := join(check.Unique("g"), topic, 0)
	defer m.close()
	for i, record := range m.read(500) {
		check.Same(string(record.Value), list[i], "value")
	}
	check.Same(string(m.got[0].Key)+string(m.got[0].Headers[0].Value), "k\x00\xff", "key and header")
}

func rebalance() {
	topic, group := newTopic("sarama-rebalance", 4), check.Unique("g")
	one := join(group, topic, 0)
	defer one.close()
	check.Until("one has all", func() bool { return one.holds() == 4 })
	two := join(group, topic, 0)
	check.Until("two have a half each", func() bool { return one.holds() == 2 && two.holds() == 2 })
	two.close()
	check.Until("one has all again", func() bool { return one.holds() == 4 })
}

func commits() {
	topic, group := newTopic("sarama-commits", 1), check.Unique("g")
	send(topic, check.Values(topic, 100, "v"))
	first := join(group, topic, 60)
	first.read(100)
	first.close()
	second := join(group, topic, 0)
	defer second.close()
	check.Same(string(second.read(40)[0].Value), check.Values(topic, 100, "v")[60], "first after the commit")
}

func admin() {
	topic := newTopic("sarama-admin", 2)
	withAdmin(func(a sarama.ClusterAdmin) {
		var found []sarama.ConfigEntry
		check.Retry("describe configs", func() (err error) {
			found, err = a.DescribeConfig(sarama.ConfigResource{Type: sarama.TopicResource, Name: topic, ConfigNames: []string{"retention.ms"}})
			if err == nil && len(found) == 0 {
				return sarama.ErrUnknownTopicOrPartition
			}
			return err
		})
		check.Same(found[0].Value, "604800000", "retention.ms")
		check.Must(a.CreatePartitions(topic, 5, nil, false), "create partitions")
		c, err := sarama.NewClient(seeds, settings())
		check.Must(err, "client")
		defer c.Close()
		check.Until("five partitions", func() bool {
			check.Retry("metadata", func() error { return c.RefreshMetadata(topic) })
			parts, err := c.Partitions(topic)
			return err == nil && len(parts) == 5
		})
		check.Must(a.DeleteTopic(topic), "delete topic")
	})
}

func main() {
	check.Run([]check.Case{
		{"produce-consume", produceConsume}, {"rebalance", rebalance}, {"commits", commits}, {"admin", admin},
	})
}
