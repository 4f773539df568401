// Package check has what the Go drivers share: running cases one after the other and reporting them to the runner.
//
// One JSON line per case on standard output; see ../../clients/check.py for the protocol with the runner.
package check

import (
	"bufio"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Limit is how long anything may take that a case waits for.
const Limit = 60 * time.Second

// User is empty unless the cluster wants TLS and SASL/PLAIN. The password is the name.
var User = os.Getenv("COMPAT_USER")

// TLS trusts the CA that the runner names in SSL_CERT_FILE.
func TLS() *tls.Config { return &tls.Config{} }

// Replicas is the replication factor of new topics.
func Replicas() int16 {
	n, _ := strconv.Atoi(os.Getenv("COMPAT_REPLICAS"))
	return int16(max(n, 1))
}

var answers = bufio.NewReader(os.Stdin)

// Case is one thing that a client must be able to do; it ends with the first thing that is not as it should be.
type Case struct {
	Name string
	Work func()
}

type failure struct{ text string }

// Fail ends the case.
func Fail(format string, args ...any) { panic(failure{fmt.Sprintf(format, args...)}) }

// Must ends the case when there is an error.
func Must(err error, what string) {
	if err != nil {
		Fail("%s: %v", what, err)
	}
}

// Same ends the case when the two are not equal.
func Same[T any](got, want T, what string) {
	if !reflect.DeepEqual(got, want) {
		Fail("%s: got %.300s, expected %.300s", what, fmt.Sprint(got), fmt.Sprint(want))
	}
}

// Until waits until `reached` says so.
func Until(what string, reached func() bool) {
	for deadline := time.Now().Add(Limit); !reached(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			Fail("not within %v: %s", Limit, what)
		}
	}
}

// Retry repeats a request about a new topic, which a broker of a cluster may not know yet. Old clients give that error no type.
func Retry(what string, request func() error) {
	err := request()
	for deadline := time.Now().Add(Limit); err != nil && Replicas() > 1 && time.Now().Before(deadline); err = request() {
		time.Sleep(20 * time.Millisecond)
	}
	Must(err, what)
}

// Unique makes a name that nobody else has.
func Unique(prefix string) string { return prefix + "-" + strings.ToLower(rand.Text()[:10]) }

// Values are as `payloads` in ../../clients/check.py.
func Values(topic string, n int, prefix string) []string {
	all := make([]string, n)
	for i := range all {
		all[i] = fmt.Sprintf("@%s/%s%05d/", topic, prefix, i)
	}
	return all
}

// RestartBroker asks the runner to restart the broker and returns when the new one answers.
func RestartBroker() {
	fmt.Println(`{"ask":"restart"}`)
	answer, err := answers.ReadString('\n')
	Must(err, "the runner")
	Same(answer, "restarted\n", "the runner")
}

// Run runs the cases that the command line names, or all.
func Run(cases []Case) {
	for _, c := range cases {
		if len(os.Args) > 2 && !slices.Contains(os.Args[2:], c.Name) {
			continue
		}
		began, detail := time.Now(), ""
		func() {
			defer func() {
				if wrong := recover(); wrong != nil {
					detail = strings.Trim(fmt.Sprint(wrong), "{}")
				}
			}()
			c.Work()
		}()
		line, _ := json.Marshal(map[string]any{"case": c.Name, "ok": detail == "", "detail": detail,
			"seconds": time.Since(began).Seconds()})
		fmt.Println(string(line))
	}
}
