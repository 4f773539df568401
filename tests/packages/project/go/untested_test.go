// A test that has not tested what it says fails.
package orders

import (
	"fmt"
	"runtime"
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

func TestUntested(t *testing.T) {
	cases := map[string]func(*ottla.Broker){
		"never hit: Produce, topic tpyo": func(b *ottla.Broker) {
			b.Fault(ottla.Fault{API: "Produce", Topic: "tpyo", Disconnect: true}).Remove()
			b.EndTest()
		},
		"Delay is 2ns": func(b *ottla.Broker) { b.Fault(ottla.Fault{API: "Produce", Delay: 2, Disconnect: true}) },
		"span is 8ns":  func(b *ottla.Broker) { b.Later(8, ottla.Which{Topic: b.Topic("orders", 1)}) },
	}
	for want, misuse := range cases {
		t.Run(want, func(t *testing.T) {
			test, done := &recorder{TB: t}, make(chan struct{})
			broker := ottla.Start(test)
			go func() {
				defer close(done)
				misuse(broker)
			}()
			<-done
			if !strings.Contains(test.failures, want) {
				t.Errorf("the failures are %q", test.failures)
			}
		})
	}
}
