// The cases that every language's helper runs, with franz-go. docs/design/tests.md describes their format.
package orders

import (
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"ottla.test/ottla"
)

type object = map[string]any

// params are those of a step. Reading one removes it, so that an unused one is noticed.
type params object

func take[T any](p params, key string) T {
	value, _ := p[key].(T)
	delete(p, key)
	return value
}

func (p params) text(key string) string { return take[string](p, key) }

func (p params) number(key string) int { return int(take[float64](p, key)) }

func (p params) optional(key string) *int {
	if p[key] == nil {
		return nil
	}
	return ottla.Number(p.number(key))
}

func (p params) span(key string) time.Duration {
	text := p.text(key)
	if days, found := strings.CutSuffix(text, "d"); found {
		hours, _ := time.ParseDuration(days + "h")
		return 24 * hours
	}
	span, _ := time.ParseDuration(text)
	return span
}

func (p params) which() ottla.Which {
	return ottla.Which{API: p.text("api"), Topic: p.text("topic"), Partition: p.optional("partition"), Group: p.text("group"),
		Transaction: p.text("transaction"), Client: p.text("client"), Broker: p.number("broker")}
}

func (p params) fault() ottla.Fault {
	which, times := p.which(), ottla.Always
	if count := take[any](p, "times"); count != "any" {
		times = params{"times": count}.number("times")
	}
	return ottla.Fault{API: which.API, Topic: which.Topic, Partition: which.Partition, Group: which.Group,
		Transaction: which.Transaction, Client: which.Client, Broker: which.Broker,
		Skip: p.number("skip"), Times: times, Error: p.text("error"), Delay: p.span("delay"), Hold: take[bool](p, "hold"),
		Disconnect: take[bool](p, "disconnect"), Silence: take[bool](p, "silence"), After: take[bool](p, "after")}
}

func (p params) record() *kgo.Record {
	binary, _ := hex.DecodeString(p.text("hex"))
	record := &kgo.Record{Topic: "orders", Partition: int32(p.number("partition")), Value: append(binary, p.text("value")...)}
	if key := p.text("key"); key != "" {
		record.Key = []byte(key)
	}
	for _, header := range take[[]any](p, "headers") {
		pair := header.([]any)
		record.Headers = append(record.Headers, kgo.RecordHeader{Key: pair[0].(string), Value: []byte(pair[1].(string))})
	}
	return record
}

func each[T any](items []T, convert func(T) any) []any {
	all := []any{}
	for _, item := range items {
		all = append(all, convert(item))
	}
	return all
}

func bytesJSON(data ottla.Bytes) any {
	if data == nil {
		return nil
	}
	if utf8.Valid(data) {
		return string(data)
	}
	return object{"base64": base64.StdEncoding.EncodeToString(data)}
}

func recordJSON(r ottla.Record) any {
	headers := object{}
	for name, value := range r.Headers {
		headers[name] = bytesJSON(value)
	}
	list := each(r.HeaderList, func(h ottla.Header) any { return object{"name": h.Name, "value": bytesJSON(h.Value)} })
	return object{"topic": r.Topic, "partition": r.Partition, "key": bytesJSON(r.Key), "value": bytesJSON(r.Value),
		"headers": headers, "header_list": list}
}

func requestJSON(r ottla.Request) any {
	request := object{"api": r.API, "version": r.Version, "at": r.At, "broker": r.Broker, "client": r.Client, "topics": r.Topics,
		"groups": r.Groups, "transactions": r.Transactions, "acks": r.Acks, "answered": r.Answered, "error": nil,
		"records": each(r.Records, recordJSON)}
	if r.Error != "" {
		request["error"] = r.Error
	}
	return request
}

// run is the state of one case.
type run struct {
	t        *recorder
	broker   *ottla.Broker
	faults   []*ottla.FaultHandle
	sending  chan error
	consumer *kgo.Client
	table    string
}

func (r *run) check(err error) {
	if err != nil {
		r.t.Fatalf("%v", err)
	}
}

func (r *run) client(options ...kgo.Opt) *kgo.Client {
	soon := func(int) time.Duration { return 10 * time.Millisecond }
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(r.broker.Brokers...), kgo.MetadataMinAge(soon(0)), kgo.RetryBackoffFn(soon))...)
	r.check(err)
	return client
}

func (r *run) send(record *kgo.Record) {
	client := r.client(kgo.ClientID("shop"), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.RecordDeliveryTimeout(time.Minute))
	go func() {
		err := client.ProduceSync(r.t.Context(), record).FirstErr()
		client.Close()
		r.sending <- err
	}()
}

func (r *run) records() int64 {
	admin := kadm.NewClient(r.client())
	defer admin.Close()
	ends, err := admin.ListEndOffsets(r.t.Context(), "orders")
	r.check(err)
	starts, err := admin.ListStartOffsets(r.t.Context(), "orders")
	r.check(err)
	return ends["orders"][0].Offset - starts["orders"][0].Offset
}

func (r *run) consume() {
	consumer := r.client(kgo.ClientID("till"), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"),
		kgo.HeartbeatInterval(50*time.Millisecond), kgo.FetchMaxWait(50*time.Millisecond), kgo.DisableAutoCommit())
	r.consumer = consumer
	r.t.Cleanup(consumer.Close)
	go func() {
		for consumer.PollFetches(r.t.Context()).Err() == nil {
			// A commit that fails shows as lag.
			_ = consumer.CommitUncommittedOffsets(r.t.Context())
		}
	}()
}

func (r *run) post() int {
	body := strings.NewReader(`{"records": [{"value": 1}]}`)
	response, err := http.Post(r.broker.RestURL+"/topics/orders", "application/vnd.kafka.json.v2+json", body)
	r.check(err)
	defer response.Body.Close()
	return response.StatusCode
}

func (r *run) awaitTable() {
	for deadline := time.Now().Add(time.Minute); r.table == "" && time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		response, err := http.Get(r.broker.IcebergCatalog + "/v1/namespaces/kafka/tables/orders")
		r.check(err)
		var table struct{ Metadata struct{ Location string } }
		r.check(json.NewDecoder(response.Body).Decode(&table))
		response.Body.Close()
		r.table = strings.TrimPrefix(table.Metadata.Location, "file://")
	}
	_, err := os.Stat(r.table)
	r.check(err)
}

func (r *run) step(name string, p params) any {
	b := r.broker
	switch name {
	case "hits":
		fault := r.faults[p.number("fault")-1]
		fault.WaitWithin(p.number("wait"), p.span("within"))
		return fault.Hits()
	case "seen":
		return each(b.WaitSeenWithin(p.which(), p.number("wait"), p.span("within")), requestJSON)
	case "settled":
		expected := ottla.Settled{Empty: p["members"] == 0.0, ReadToEnd: p["lag"] == 0.0, Within: p.span("within")}
		expected.Members = p.number("members")
		if lag := p.optional("lag"); !expected.ReadToEnd {
			expected.Lag = lag
		}
		return each(b.SettledMembers(p.text("group"), expected), func(m ottla.Member) any { return object{"client": m.Client, "partitions": m.Partitions} })
	case "addresses":
		return object{
			"brokers": len(b.Brokers), "schema_registries": len(b.SchemaRegistries),
			"iceberg_catalogs": len(b.IcebergCatalogs), "rest_urls": len(b.RestURLs),
		}
	case "post":
		return r.post()
	case "records":
		return r.records()
	case "table":
		r.awaitTable()
	case "produce":
		r.send(p.record())
		r.check(<-r.sending)
	case "send":
		r.send(p.record())
	case "sent":
		r.check(<-r.sending)
	case "consume":
		r.consume()
	case "leave":
		r.consumer.LeaveGroup()
	default:
		r.control(name, p)
	}
	return nil
}

func (r *run) control(name string, p params) {
	b := r.broker
	switch name {
	case "fault":
		r.faults = append(r.faults, b.Fault(p.fault()))
	case "release":
		r.faults[p.number("fault")-1].Release()
	case "remove":
		r.faults[p.number("fault")-1].Remove()
	case "rebalance":
		b.Rebalance(p.text("group"))
	case "lead":
		b.Lead(p.text("topic"), p.number("partition"), p.number("broker"))
	case "later":
		b.Later(p.span("span"), p.which())
	case "broker":
		node := b.Node(p.number("broker"))
		map[string]func(){"kill": node.Kill, "stop": node.Stop, "freeze": node.Freeze, "start": node.Start}[p.text("act")]()
	case "disk":
		b.Node(p.number("broker")).Disk(p.text("health"))
	case "save":
		b.Save(p.text("name"))
	case "load":
		b.Load(p.text("name"))
	case "topic":
		options := ottla.TopicOptions{Partitions: p.number("partitions"), Replicas: p.number("replicas"), Keep: take[bool](p, "keep"), Settings: map[string]string{}}
		for key, value := range take[object](p, "settings") {
			options.Settings[key] = value.(string)
		}
		b.TopicWith(p.text("name"), options)
	case "end":
		b.EndTest()
	default:
		r.t.Fatalf("the helper has no control %s", name)
	}
}

func matches(expected, found any) bool {
	switch expected := expected.(type) {
	case object:
		fields, _ := found.(object)
		for key, value := range expected {
			if field, exists := fields[key]; !exists || !matches(value, field) {
				return false
			}
		}
		return true
	case []any:
		items, isList := found.([]any)
		for at, item := range expected {
			if item == "..." {
				return true
			}
			if at >= len(items) || !matches(item, items[at]) {
				return false
			}
		}
		return isList && len(items) == len(expected)
	}
	number, _ := found.(float64)
	return expected == found || expected == ">0" && number > 0
}

func (r *run) expect(t *testing.T, step []any) {
	p, expected := params(step[1].(object)), append(step, nil)[2]
	shown, _ := json.Marshal(step)
	var result, found any
	failure := r.t.capture(func() { result = r.step(step[0].(string), p) })
	text, _ := json.Marshal(result)
	_ = json.Unmarshal(text, &found)
	passes := failure == "" && (expected == nil || matches(expected, found))
	if fields, _ := expected.(object); fields["fails"] != nil {
		passes = strings.Contains(failure, fields["fails"].(string))
	}
	if !passes || len(p) > 0 {
		t.Fatalf("%s gave %s %q; unused parameters: %v", shown, text, failure, p)
	}
}

func TestCases(t *testing.T) {
	text, err := os.ReadFile("cases.json")
	if err != nil {
		t.Fatal(err)
	}
	var cases []struct {
		Name     string
		Brokers  int
		Settings map[string]string
		Do       [][]any
	}
	if err := json.Unmarshal(text, &cases); err != nil {
		t.Fatal(err)
	}
	for _, one := range cases {
		r := run{sending: make(chan error, 1)}
		t.Run(one.Name, func(t *testing.T) {
			options := []ottla.Option{ottla.Brokers(max(one.Brokers, 1))}
			for key, value := range one.Settings {
				options = append(options, ottla.Setting(key, value))
			}
			r.t = &recorder{TB: t}
			r.broker = ottla.Start(t, options...).For(r.t)
			for _, step := range append(one.Do, []any{"end", object{}}) {
				r.expect(t, step)
			}
		})
		if _, err := os.Stat(r.table); err == nil {
			t.Errorf("%s is left", r.table)
		}
	}
}
