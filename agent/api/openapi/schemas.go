package openapi

import (
	"reflect"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/vzcluster/vzcluster/agent/api"
)

const schemaPrefix = "#/components/schemas/"

// schemas is huma's registry, with the comments and constants of the source added.
type schemas struct {
	huma.Registry
	source *source
	public map[reflect.Type]reflect.Type // the inverse of api.JSONForms
}

func newSchemas(src *source) *schemas {
	s := &schemas{source: src, public: map[reflect.Type]reflect.Type{}}
	s.Registry = huma.NewMapRegistry(schemaPrefix, s.name)
	for public, form := range api.JSONForms() {
		if form.Kind() == reflect.Struct {
			s.RegisterTypeAlias(public, form)
			s.public[form] = public
		}
	}
	return s
}

// name names a schema. It tells apart the types of package cluster that have a namesake in package api.
func (s *schemas) name(t reflect.Type, hint string) string {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if public := s.public[t]; public != nil {
		t = public
	}
	if _, taken := s.source.comments["api."+t.Name()]; taken && strings.HasPrefix(t.String(), "cluster.") && t.Name() != "Blocker" {
		return "Stored" + t.Name()
	}
	return huma.DefaultSchemaNamer(t, hint)
}

// of returns the schema of a body.
func (s *schemas) of(body any) *huma.Schema { return s.Schema(reflect.TypeOf(body), true, "") }

// describe completes all registered schemas.
func (s *schemas) describe() {
	for name, schema := range s.Map() {
		t := s.TypeFromRef(schemaPrefix + name)
		s.describeFields(schema, t)
		if public := s.public[t]; public != nil {
			t = public
		}
		schema.Description, _, _ = strings.Cut(s.source.comments[t.String()], ". ") // later sentences address Go programmers
		schema.AdditionalProperties = nil                                           // later versions add fields
	}
}

func (s *schemas) describeFields(object *huma.Schema, t reflect.Type) {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	for f := range t.Fields() {
		key, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Anonymous && key == "" {
			s.describeFields(object, f.Type)
		} else if property := object.Properties[key]; property != nil {
			s.describeValue(property, f.Type)
			if property.Ref != "" && f.Type.Kind() == reflect.Pointer && options == "" { // huma cannot make a reference nullable
				*property = huma.Schema{OneOf: []*huma.Schema{{Ref: property.Ref}, {Type: "null"}}}
			}
			property.Nullable = property.Nullable && options == "" // otherwise an empty value is omitted
			property.Description = strings.TrimSpace(property.Description + " " + s.source.fieldComment(t.String(), f.Name))
		}
	}
}

// describeValue corrects the schema of a type that has its own JSON methods, and lists the values of an enumeration.
func (s *schemas) describeValue(schema *huma.Schema, t reflect.Type) {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	duration := reflect.TypeFor[api.Duration]()
	switch {
	case t == reflect.TypeFor[time.Duration]():
		panic("openapi: a time.Duration would be sent in nanoseconds; use api.Duration")
	case t == duration, api.JSONForms()[t] == duration:
		*schema = huma.Schema{Type: huma.TypeString, Description: `A duration such as "30s" or "1h30m".`}
	case t == reflect.TypeFor[api.Cores]():
		*schema = huma.Schema{Type: huma.TypeNumber, Format: "double"}
	case schema.Items != nil:
		s.describeValue(schema.Items, t.Elem())
	case t.Kind() == reflect.String:
		for _, c := range s.source.constants[t.String()] {
			schema.Enum = append(schema.Enum, c.value)
		}
	}
}

// makeOptional clears the required fields of a request and of its parts. The server accepts any subset of fields, and
// reports what is missing.
func (s *schemas) makeOptional(schema *huma.Schema) {
	if schema.Ref != "" {
		schema = s.SchemaFromRef(schema.Ref)
	}
	schema.Required = nil
	for _, property := range schema.Properties {
		s.makeOptional(property)
	}
	if schema.Items != nil {
		s.makeOptional(schema.Items)
	}
}
