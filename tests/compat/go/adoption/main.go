// Go's clients for tests/compat/adoption. Usage: adoption kerberos BOOTSTRAP TOPIC SASL-VERSION KEYTAB | adoption release BOOTSTRAP TOPIC
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// kerberos produces and consumes with Sarama, which sends raw tokens in SASL version 0.
// In version 1 it continues for longer than the broker's sessions last.
func kerberos(bootstrap, topic string, version int, keytab string) {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.ApiVersionsRequest = version > 0
	config.Net.SASL.Enable, config.Net.SASL.Mechanism, config.Net.SASL.Version = true, sarama.SASLTypeGSSAPI, int16(version)
	config.Net.SASL.GSSAPI = sarama.GSSAPIConfig{
		AuthType: sarama.KRB5_KEYTAB_AUTH, KeyTabPath: keytab, KerberosConfigPath: os.Getenv("KRB5_CONFIG"),
		ServiceName: "kafka", Username: "ann", Realm: "EXAMPLE.COM", DisablePAFXFAST: true,
	}
	producer := must(sarama.NewSyncProducer([]string{bootstrap}, config))
	consumer := must(must(sarama.NewConsumer([]string{bootstrap}, config)).ConsumePartition(topic, 0, sarama.OffsetNewest))
	end := time.Now().Add(time.Duration(version) * 4 * time.Second)
	for range time.Tick(100 * time.Millisecond) {
		_, offset, err := producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Value: sarama.StringEncoder("sarama")})
		for must(offset, err) != (<-consumer.Messages()).Offset {
		}
		if time.Now().After(end) {
			return
		}
	}
}

// release releases a record five times with franz-go, and prints the time of each delivery.
func release(bootstrap, topic string) {
	member := must(kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.ShareGroup("go"), kgo.ConsumeTopics(topic), kgo.FetchMaxWait(100*time.Millisecond)))
	defer member.Close()
	for deliveries := 0; deliveries < 5; {
		for _, record := range member.PollFetches(context.Background()).Records() {
			fmt.Println(time.Now().UnixMilli())
			record.Ack(kgo.AckRelease)
			deliveries++
		}
		must(0, member.FlushAcks(context.Background()))
	}
}

func main() {
	if os.Args[1] == "release" {
		release(os.Args[2], os.Args[3])
		return
	}
	kerberos(os.Args[2], os.Args[3], must(strconv.Atoi(os.Args[4])), os.Args[5])
}
