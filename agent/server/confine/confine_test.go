package confine

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
)

// structOf returns the struct that t holds, or nil.
func structOf(t reflect.Type) reflect.Type {
	for t != nil && slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map}, t.Kind()) {
		t = t.Elem()
	}
	if t == nil || t.Kind() != reflect.Struct {
		return nil
	}
	return t
}

func TestEveryRequestFieldIsClassified(t *testing.T) {
	table := requestFields()
	var check func(reflect.Type)
	check = func(typ reflect.Type) {
		if typ = structOf(typ); typ == nil {
			return
		}
		class := table[typ]
		for field := range typ.Fields() {
			switch {
			case slices.Contains(strings.Fields(class.anyone), field.Name):
				if field.Type.Kind() == reflect.Map && structOf(field.Type) != nil {
					t.Errorf("%s.%s is a map of structs, which walk does not enter", typ, field.Name)
				}
				check(field.Type)
			case field.IsExported() && class.operators[field.Name] == "" && class.admins[field.Name] == "":
				t.Errorf("decide who may set %s.%s, and add it to requestFields", typ, field.Name)
			}
		}
	}
	for _, info := range api.Routes() {
		if least, _ := info.Access.LeastRoles(); least != "" && least != cluster.RoleAdmin {
			check(reflect.TypeOf(info.Request))
		}
	}
}

func TestUnclassifiedFieldsAreRefused(t *testing.T) {
	p := &policy{caller: rpc.Caller{User: "ann", Role: cluster.RoleOperator}}
	if err := p.CheckRequest(&struct{ New int }{1}); api.CodeOf(err) != api.CodeDenied {
		t.Errorf("got %v", err)
	}
}

// A response type is reviewed with its number of fields, so that a new field needs another review.
func TestEveryResponseIsReviewed(t *testing.T) {
	reviewed := map[string]int{
		"Status": 15, "Identity": 6, "Operation": 34, "Container": 50, "ContainerSummary": 10, "Created": 8, "Process": 7, "Stats": 20,
		"UsageHistory": 3, "Disk": 11, "EventPage": 4, "Beancounter": 7, "Template": 9, "Project": 4, "Volume": 13, "Network": 8,
	}
	for _, info := range api.Routes() {
		typ := structOf(reflect.TypeOf(info.Response))
		if _, least := info.Access.LeastRoles(); least != "" && typ != nil && reviewed[typ.Name()] != typ.NumField() {
			t.Errorf("%s: check that FilterResponse hides what a project's user must not see, then record %q: %d,", info.Route, typ.Name(), typ.NumField())
		}
	}
}
