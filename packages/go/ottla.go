// Package ottla has Kafka-compatible brokers for tests, in processes of their own, on free ports, in memory.
//
//	func TestOrders(t *testing.T) {
//		broker := ottla.Start(t)
//		producer := newProducer(broker.Brokers)
//	}
//
// A broker ends with its test, and in any case with the test's process.
package ottla

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// Always is for Fault.Times: each time, until the fault is removed.
const Always = -1

// Broker is a broker, or several that form a cluster.
type Broker struct {
	// Brokers has the address of each broker, for clients that take a list, such as franz-go, Sarama and kafka-go.
	Brokers []string
	// Bootstrap has the same addresses with commas between them, for bootstrap.servers.
	Bootstrap string
	// HTTP serves /metrics.
	HTTP string
	// SchemaRegistry is the URL of the first broker's schema registry. It is empty if the registry is off.
	SchemaRegistry string
	// SchemaRegistries has the registry URL of every broker, for tests that stop brokers.
	SchemaRegistries []string
	// IcebergCatalog is the URL of the first broker's Iceberg catalog. It is empty if the catalog is off.
	IcebergCatalog string
	// IcebergCatalogs has the catalog URL of every broker.
	IcebergCatalogs []string
	// RestURL is the URL of the first broker's REST API, which produces and fetches over HTTP. It is empty if that is off.
	RestURL string
	// RestURLs has the REST API's URL on every broker.
	RestURLs []string

	control string
	t       testing.TB
	// nextFault is above the number of every fault so far. Those below firstFault belong to a parent test.
	nextFault  *atomic.Int64
	firstFault int64
}

// An Option changes what Start starts.
type Option func(*[]string)

// Setting is one of a Kafka broker, such as num.partitions.
func Setting(key string, value any) Option {
	return func(words *[]string) { *words = append(*words, fmt.Sprintf("--set=%s=%v", key, value)) }
}

// Brokers has so many of them form a cluster.
func Brokers(count int) Option {
	return func(words *[]string) { *words = append(*words, fmt.Sprintf("--brokers=%d", count)) }
}

// Apply applies a file or directory of `ottla apply` before the broker is ready.
func Apply(path string) Option {
	return func(words *[]string) { *words = append(*words, "--apply="+path) }
}

// client asks the broker directly, whatever the environment says of proxies.
var client = &http.Client{Transport: &http.Transport{Proxy: nil, DisableKeepAlives: true}}

// Start gives a test a broker of its own.
func Start(t testing.TB, options ...Option) *Broker {
	t.Helper()
	path, err := program()
	if err != nil {
		t.Fatal(err)
	}
	words := []string{"dev", "--port=0", "--print=json", "--exit-with-parent", "--control"}
	for _, option := range options {
		option(&words)
	}
	command := exec.Command(path, words...)
	command.Stderr = os.Stderr
	// It ends when this pipe does, however that comes about.
	parent, err := command.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	output, err := command.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	var addresses struct {
		Bootstrap, HTTP, Control string

		Registry   string   `json:"schema_registry"`
		Registries []string `json:"schema_registries"`
		Catalog    string   `json:"iceberg_catalog"`
		Catalogs   []string `json:"iceberg_catalogs"`
		RestURL    string   `json:"rest_url"`
		RestURLs   []string `json:"rest_urls"`
		Temporary  string   `json:"temporary_directory"`
	}
	t.Cleanup(func() {
		parent.Close()
		// At once: there is nothing to keep.
		command.Process.Kill()
		command.Wait()
		// A killed broker cannot remove its tables. An empty path removes nothing.
		os.RemoveAll(addresses.Temporary)
	})
	ready, err := bufio.NewReader(output).ReadBytes('\n')
	if err != nil {
		t.Fatal("the broker did not start; it says why on stderr")
	}
	if err := json.Unmarshal(ready, &addresses); err != nil {
		t.Fatal(err)
	}
	broker := Broker{
		Brokers: strings.Split(addresses.Bootstrap, ","), Bootstrap: addresses.Bootstrap, HTTP: addresses.HTTP,
		SchemaRegistry: addresses.Registry, SchemaRegistries: addresses.Registries,
		IcebergCatalog: addresses.Catalog, IcebergCatalogs: addresses.Catalogs,
		RestURL: addresses.RestURL, RestURLs: addresses.RestURLs,
		control: addresses.Control, nextFault: new(atomic.Int64),
	}
	return broker.For(t)
}

// For gives the same brokers to a subtest: failures are reported to t, and EndTest runs when t ends.
// The parent's faults stay. Subtests that share faults and Seen cannot run in parallel.
func (b *Broker) For(t testing.TB) *Broker {
	t.Helper()
	bound := *b
	bound.t, bound.firstFault = t, b.nextFault.Load()
	t.Cleanup(bound.EndTest)
	return &bound
}

// Which are certain requests; whatever is left out is any.
type Which struct {
	// API is Kafka's name, such as Produce.
	API   string `json:"api,omitempty"`
	Topic string `json:"topic,omitempty"`
	// Partition is one of Produce and Fetch; see Number.
	Partition *int   `json:"partition,omitempty"`
	Group     string `json:"group,omitempty"`
	// Transaction is a transactional id.
	Transaction string `json:"transaction,omitempty"`
	// Client is a client id.
	Client string `json:"client,omitempty"`
	// Broker is the one that is asked, by its node id.
	Broker int `json:"broker,omitempty"`
}

// Number is for Partition and Lag, where 0 differs from no value.
func Number(number int) *int { return &number }

// Fault has requests go wrong: once unless Times says otherwise.
type Fault struct {
	// The same as in Which.
	API         string
	Topic       string
	Partition   *int
	Group       string
	Transaction string
	Client      string
	Broker      int

	// Skip lets so many requests pass first.
	Skip  int
	Times int
	// Error is one of Kafka's, such as NOT_LEADER_OR_FOLLOWER.
	Error string
	Delay time.Duration
	// Hold keeps requests until they are released.
	Hold       bool
	Disconnect bool
	// Silence never answers.
	Silence bool
	// After lets the request take effect first.
	After bool
}

// FaultHandle is a fault that a test has made.
type FaultHandle struct {
	broker *Broker
	number int
}

type parameters map[string]any

// Fault has requests go wrong.
func (b *Broker) Fault(fault Fault) *FaultHandle {
	b.t.Helper()
	asked := parameters{
		"skip": fault.Skip, "delay": b.milliseconds("Delay", fault.Delay), "hold": fault.Hold,
		"disconnect": fault.Disconnect, "silence": fault.Silence, "after": fault.After,
	}
	which := Which{fault.API, fault.Topic, fault.Partition, fault.Group, fault.Transaction, fault.Client, fault.Broker}
	asked.add(which)
	if fault.Error != "" {
		asked["error"] = fault.Error
	}
	if fault.Times == Always {
		asked["times"] = "any"
	} else if fault.Times != 0 {
		asked["times"] = fault.Times
	}
	var made struct{ Fault int }
	b.ask("fault", asked, &made)
	b.nextFault.Store(int64(made.Fault) + 1)
	return &FaultHandle{b, made.Fault}
}

// milliseconds refuses a bare number such as 2, which Go takes for nanoseconds and the broker for no time at all.
func (b *Broker) milliseconds(name string, span time.Duration) int64 {
	b.t.Helper()
	if span > 0 && span < time.Millisecond {
		b.t.Fatalf("%s is %v, less than a millisecond: multiply it by a unit such as time.Second", name, span)
	}
	return span.Milliseconds()
}

// within adds a timeout; 0 leaves the default of 30 s.
func (b *Broker) within(timeout time.Duration, asked parameters) parameters {
	b.t.Helper()
	if timeout != 0 {
		asked["within"] = b.milliseconds("the timeout", timeout)
	}
	return asked
}

func (p parameters) add(fields any) {
	text, _ := json.Marshal(fields)
	_ = json.Unmarshal(text, &p)
}

// Hits is how many requests went wrong so far.
func (f *FaultHandle) Hits() int {
	f.broker.t.Helper()
	var answer struct{ Hits int }
	f.broker.ask("hits", parameters{"fault": f.number}, &answer)
	return answer.Hits
}

// WantHits fails the test where it was not hit exactly so often.
func (f *FaultHandle) WantHits(want int) {
	f.broker.t.Helper()
	if got := f.Hits(); got != want {
		f.broker.t.Errorf("the fault was hit %d times, not %d", got, want)
	}
}

// Wait waits until it was hit so often.
func (f *FaultHandle) Wait(hits int) {
	f.broker.t.Helper()
	f.WaitWithin(hits, 0)
}

// WaitWithin is Wait with a timeout other than 30 s.
func (f *FaultHandle) WaitWithin(hits int, timeout time.Duration) {
	f.broker.t.Helper()
	f.broker.ask("hits", f.broker.within(timeout, parameters{"fault": f.number, "wait": hits}), nil)
}

// Release lets go of the requests that it holds.
func (f *FaultHandle) Release() {
	f.broker.t.Helper()
	f.broker.ask("release", parameters{"fault": f.number}, nil)
}

// Remove ends it.
func (f *FaultHandle) Remove() {
	f.broker.t.Helper()
	f.broker.ask("remove", parameters{"fault": f.number}, nil)
}

// Request is one as it came.
type Request struct {
	API     string
	Version int
	// At is in milliseconds since 1970.
	At           int64
	Broker       int
	Client       string
	Topics       []string
	Groups       []string
	Transactions []string
	Acks         *int
	Records      []Record
	Answered     bool
	// Error is the first of its answer, or empty.
	Error string
}

// Record is one that Produce brought.
type Record struct {
	Topic     string
	Partition int
	Key       Bytes
	Value     Bytes
	// Headers has the last value of each name.
	Headers map[string]Bytes
	// HeaderList has all headers, in order.
	HeaderList []Header `json:"header_list"`
}

// Header is one of a record.
type Header struct {
	Name  string
	Value Bytes
}

// Bytes are those of a key, a value or a header; nil where there is none.
type Bytes []byte

// UnmarshalJSON reads a text, or what is in base64.
func (b *Bytes) UnmarshalJSON(from []byte) error {
	var text *string
	if json.Unmarshal(from, &text) == nil {
		if text != nil {
			*b = Bytes(*text)
		}
		return nil
	}
	var coded struct{ Base64 []byte }
	err := json.Unmarshal(from, &coded)
	*b = coded.Base64
	return err
}

// Seen is the requests so far.
func (b *Broker) Seen(which Which) []Request {
	b.t.Helper()
	return b.seen(which, parameters{})
}

// WaitSeen is the same, once so many are answered.
func (b *Broker) WaitSeen(which Which, requests int) []Request {
	b.t.Helper()
	return b.WaitSeenWithin(which, requests, 0)
}

// WaitSeenWithin is WaitSeen with a timeout other than 30 s.
func (b *Broker) WaitSeenWithin(which Which, requests int, timeout time.Duration) []Request {
	b.t.Helper()
	return b.seen(which, b.within(timeout, parameters{"wait": requests}))
}

func (b *Broker) seen(which Which, asked parameters) []Request {
	b.t.Helper()
	asked.add(which)
	var answer struct{ Requests []Request }
	b.ask("seen", asked, &answer)
	return answer.Requests
}

// Settled is what a group shall be like.
type Settled struct {
	// Members are exactly so many. 0 is the same as leaving it out: at least one. For none, set Empty.
	Members int
	// ReadToEnd waits until all records are read and committed.
	ReadToEnd bool
	// Empty waits until all consumers have left.
	Empty bool
	// Lag is the most records that may be uncommitted in each partition; see Number.
	Lag *int
	// Within is the timeout; 30 s where it is 0.
	Within time.Duration
}

// Member is one of a settled group.
type Member struct {
	// Client is its client id.
	Client string
	// Partitions are such as orders-0.
	Partitions []string
}

// Settled waits until a group's members have their partitions and fetch them. It logs a warning if one does not fetch.
func (b *Broker) Settled(group string, expected ...Settled) {
	b.t.Helper()
	b.SettledMembers(group, expected...)
}

// SettledMembers is the same, and gives the members.
func (b *Broker) SettledMembers(group string, expected ...Settled) []Member {
	b.t.Helper()
	asked := parameters{"group": group}
	for _, of := range expected {
		if of.Empty && of.Members > 0 || of.ReadToEnd && of.Lag != nil {
			b.t.Fatalf("settled: set at most one of Empty and Members, and of ReadToEnd and Lag")
		}
		if of.Members > 0 || of.Empty {
			asked["members"] = max(of.Members, 0)
		}
		if of.ReadToEnd {
			asked["lag"] = 0
		} else if of.Lag != nil {
			asked["lag"] = *of.Lag
		}
		b.within(of.Within, asked)
	}
	var answer struct {
		Members []Member
		Warning string
	}
	b.ask("settled", asked, &answer)
	if answer.Warning != "" {
		b.t.Log("ottla:", answer.Warning)
	}
	return answer.Members
}

// Rebalance begins one now.
func (b *Broker) Rebalance(group string) {
	b.t.Helper()
	b.ask("rebalance", parameters{"group": group}, nil)
}

// Lead has a broker lead a partition.
func (b *Broker) Lead(topic string, partition, broker int) {
	b.t.Helper()
	b.ask("lead", parameters{"topic": topic, "partition": partition, "broker": broker}, nil)
}

// Later does now what is due after so long, for the one Topic, Client or Transaction. The clock stays.
func (b *Broker) Later(span time.Duration, of Which) {
	b.t.Helper()
	asked := parameters{"span": b.milliseconds("span", span)}
	asked.add(of)
	b.ask("later", asked, nil)
}

// Node is one broker of a cluster.
type Node struct {
	cluster *Broker
	number  int
}

// Node gives one of the brokers, by its node id: 1 and up.
func (b *Broker) Node(number int) Node { return Node{b, number} }

// Kill ends it as kill -9 does.
func (n Node) Kill() { n.cluster.t.Helper(); n.act("kill") }

// Stop ends it as SIGTERM does: it hands over what it leads.
func (n Node) Stop() { n.cluster.t.Helper(); n.act("stop") }

// Freeze has it stand still, and its connections with it.
func (n Node) Freeze() { n.cluster.t.Helper(); n.act("freeze") }

// Start is for after any of the others; it has the same address and data.
func (n Node) Start() { n.cluster.t.Helper(); n.act("start") }

func (n Node) act(deed string) {
	n.cluster.t.Helper()
	n.cluster.ask("broker", parameters{"broker": n.number, "act": deed}, nil)
}

// Disk makes its disk full, slow, failing or well.
func (n Node) Disk(health string) {
	n.cluster.t.Helper()
	n.cluster.ask("disk", parameters{"broker": n.number, "health": health}, nil)
}

// Save remembers all that the brokers hold.
func (b *Broker) Save(name string) {
	b.t.Helper()
	b.ask("save", parameters{"name": name}, nil)
}

// Load goes back to what was saved, at the same address.
func (b *Broker) Load(name string) {
	b.t.Helper()
	b.ask("load", parameters{"name": name}, nil)
}

// Topic makes one, with settings such as cleanup.policy; gives its name.
func (b *Broker) Topic(name string, partitions int, settings ...map[string]string) string {
	b.t.Helper()
	all := map[string]string{}
	for _, of := range settings {
		maps.Copy(all, of)
	}
	b.ask("topic", parameters{"name": name, "partitions": partitions, "settings": all}, nil)
	return name
}

// TopicOptions describe a new topic.
type TopicOptions struct {
	// Partitions is 1 where it is 0.
	Partitions int `json:"partitions,omitempty"`
	// Replicas is the broker's default where it is 0.
	Replicas int               `json:"replicas,omitempty"`
	Settings map[string]string `json:"settings,omitempty"`
	// Keep leaves an existing topic unchanged instead of failing.
	Keep bool `json:"keep,omitempty"`
}

// TopicWith is Topic with all options.
func (b *Broker) TopicWith(name string, options TopicOptions) string {
	b.t.Helper()
	asked := parameters{"name": name}
	asked.add(options)
	b.ask("topic", asked, nil)
	return name
}

// EndTest removes this test's faults, starts Seen anew, and fails the test if a fault was never hit.
// It runs when the test ends, and when a subtest that called For ends.
func (b *Broker) EndTest() {
	b.t.Helper()
	var answer struct {
		NeverHit []string `json:"never_hit"`
	}
	b.ask("end", parameters{"first_fault": b.firstFault}, &answer)
	if len(answer.NeverHit) > 0 {
		b.t.Errorf("never hit: %s", strings.Join(answer.NeverHit, "; "))
	}
}

func (b *Broker) ask(control string, asked parameters, answer any) {
	b.t.Helper()
	body, err := json.Marshal(asked)
	if err != nil {
		b.t.Fatal(err)
	}
	response, err := client.Post(b.control+"/"+control, "application/json", bytes.NewReader(body))
	if err != nil {
		b.t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	if response.StatusCode != http.StatusOK {
		var refused struct{ Error string }
		_ = json.Unmarshal(text, &refused)
		b.t.Fatalf("%s: %s", control, refused.Error)
	}
	if answer != nil {
		if err := json.Unmarshal(text, answer); err != nil {
			b.t.Fatal(err)
		}
	}
}
