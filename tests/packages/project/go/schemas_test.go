// The schema registry of a test's broker.
package orders

import (
	"os"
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

func TestApply(t *testing.T) {
	path := t.TempDir() + "/a.yaml"
	if err := os.WriteFile(path, []byte("schemas: [{subject: declared, type: json, schema: '{}'}]"), 0o600); err != nil {
		t.Fatal(err)
	}
	client, err := sr.NewClient(sr.URLs(ottla.Start(t, ottla.Apply(path)).SchemaRegistry))
	if err != nil {
		t.Fatal(err)
	}
	if subjects, err := client.Subjects(t.Context()); err != nil || len(subjects) != 1 {
		t.Fatal(subjects, err)
	}
}
