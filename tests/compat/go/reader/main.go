// Reads a topic as an ordinary consumer or as a member of a share group, with franz-go's own defaults, and says how fast.
// It is tests/evidence/Reader.java for another client.
//
//	reader BOOTSTRAP TOPIC RECORDS consumer|share GROUP...
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Whoever is slower is judged by what it has read by then.
const patience = 5 * time.Second

func poll(client *kgo.Client) int {
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	// A share group's member accepts them with its next poll.
	return client.PollFetches(ctx).NumRecords()
}

func main() {
	count, err := strconv.Atoi(os.Args[3])
	if err != nil {
		log.Fatal(err)
	}
	member := map[string]func(string) kgo.GroupOpt{"consumer": kgo.ConsumerGroup, "share": kgo.ShareGroup}[os.Args[4]]
	for _, group := range os.Args[5:] {
		client, err := kgo.NewClient(kgo.SeedBrokers(os.Args[1]), kgo.ConsumeTopics(os.Args[2]), member(group))
		if err != nil {
			log.Fatal(err)
		}
		first := 0
		for first == 0 {
			first = poll(client)
		}
		begun, read := time.Now(), first
		for read < count && time.Since(begun) < patience {
			read += poll(client)
		}
		fmt.Printf("%.0f %d\n", float64(read-first)/time.Since(begun).Seconds(), read)
		client.Close()
	}
}
