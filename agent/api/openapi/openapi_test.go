package openapi

import (
	"bytes"
	"encoding/json"
	"flag"
	"os"
	"testing"
)

var update = flag.Bool("update", false, "rewrite docs/openapi.json and agent/client/generated.go")

func TestDocumentIsCurrent(t *testing.T) {
	const file = "../../../docs/openapi.json"
	got, err := Generate("../../..")
	if err != nil {
		t.Fatal(err)
	}
	if *update {
		if err := os.WriteFile(file, got, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if want, err := os.ReadFile(file); err != nil || !bytes.Equal(got, want) {
		t.Errorf("docs/openapi.json is out of date (%v); run 'go test ./agent/api/openapi -update'", err)
	}
	var doc struct {
		Paths map[string]map[string]struct{ OperationID string }
	}
	if err := json.Unmarshal(got, &doc); err != nil {
		t.Fatal(err)
	}
	for path, methods := range doc.Paths {
		for method, op := range methods {
			if op.OperationID == "" {
				t.Errorf("%s %s has no operation ID; declare its route in a variable Route...", method, path)
			}
		}
	}
	for _, private := range []string{"/v1/apply", "/v1/local/ping", "/v1/init"} {
		if doc.Paths[private] != nil {
			t.Errorf("%s is not public, but the document lists it", private)
		}
	}
}
