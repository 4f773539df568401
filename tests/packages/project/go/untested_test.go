// A test that has not tested what it says fails.
package orders

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"ottla.test/ottla"
)

// recorder keeps the failures that the helper reports, instead of failing the test.
type recorder struct {
	testing.TB
	failures string
}

func (r *recorder) Errorf(format string, args ...any) { r.failures += fmt.Sprintf(format, args...) }

func (r *recorder) Fatalf(format string, args ...any) {
	r.Errorf(format, args...)
	runtime.Goexit()
}

// capture runs a function that may end with Fatalf, and gives its failures.
func (r *recorder) capture(call func()) string {
	r.failures = ""
	done := make(chan struct{})
	go func() {
		defer close(done)
		call()
	}()
	<-done
	return r.failures
}

func TestSubtestsThatShareABrokerHaveTheirOwnFailures(t *testing.T) {
	parent := &recorder{TB: t}
	shared := ottla.Start(parent)
	var unhit, misspelt recorder
	t.Run("leaves a fault unhit", func(t *testing.T) {
		unhit.TB = t
		shared.For(&unhit).Fault(ottla.Fault{API: "Produce", Disconnect: true})
	})
	t.Run("misspells an error", func(t *testing.T) {
		misspelt.TB = t
		misspelt.capture(func() { shared.For(&misspelt).Fault(ottla.Fault{Error: "TPYO"}) })
	})
	got := []string{unhit.failures, misspelt.failures, parent.capture(shared.EndTest)}
	if !slices.Equal(got, []string{"never hit: Produce: disconnect", `fault: Kafka has no error "TPYO"`, ""}) {
		t.Errorf("the failures are %q", got)
	}
}

func TestASubtestLeavesItsParentsFaults(t *testing.T) {
	parent := &recorder{TB: t}
	shared := ottla.Start(parent)
	shared.Fault(ottla.Fault{API: "Produce", Times: ottla.Always, Disconnect: true})
	var child recorder
	t.Run("has no fault of its own", func(t *testing.T) {
		child.TB = t
		shared.For(&child)
	})
	got := []string{child.failures, parent.capture(shared.EndTest)}
	if !slices.Equal(got, []string{"", "never hit: Produce: disconnect"}) {
		t.Errorf("the failures are %q", got)
	}
}

func TestUntested(t *testing.T) {
	cases := map[string]func(*ottla.Broker){
		"never hit: Produce, topic tpyo": func(b *ottla.Broker) {
			b.Fault(ottla.Fault{API: "Produce", Topic: "tpyo", Disconnect: true}).Remove()
			b.EndTest()
		},
		"Delay is 2ns": func(b *ottla.Broker) { b.Fault(ottla.Fault{API: "Produce", Delay: 2, Disconnect: true}) },
		"at most one":  func(b *ottla.Broker) { b.Settled("g", ottla.Settled{Members: 1, Empty: true}) },
		"span is 8ns":  func(b *ottla.Broker) { b.Later(8, ottla.Which{Topic: b.Topic("orders", 1)}) },
	}
	for want, misuse := range cases {
		t.Run(want, func(t *testing.T) {
			test := &recorder{TB: t}
			broker := ottla.Start(test)
			if !strings.Contains(test.capture(func() { misuse(broker) }), want) {
				t.Errorf("the failures are %q", test.failures)
			}
		})
	}
}
