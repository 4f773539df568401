// The schema registry of a test's broker.
package orders

import (
	"testing"

	"github.com/twmb/franz-go/pkg/sr"
	"ottla.test/ottla"
)

func TestSchemaRegistry(t *testing.T) {
	broker := ottla.Start(t)
	if len(broker.SchemaRegistries) != 1 || broker.SchemaRegistries[0] != broker.SchemaRegistry {
		t.Fatalf("the URLs are %q and %q", broker.SchemaRegistry, broker.SchemaRegistries)
	}
	client, err := sr.NewClient(sr.URLs(broker.SchemaRegistry))
	if err != nil {
		t.Fatal(err)
	}
	registered, err := client.CreateSchema(t.Context(), "orders-value", sr.Schema{Schema: `"string"`})
	if err != nil {
		t.Fatal(err)
	}
	if read, err := client.SchemaByID(t.Context(), registered.ID); err != nil || read.Schema != `"string"` {
		t.Fatal(read, err)
	}
}
