package openapi

import (
	"reflect"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

const schemaPrefix = "#/components/schemas/"

// schemas is huma's registry, with the comments and constants of the source added.
type schemas struct {
	huma.Registry
	source *source
	public map[reflect.Type]reflect.Type // maps the struct that the JSON of a type is made from to that type
}

func newSchemas(src *source) *schemas {
	s := &schemas{source: src, public: map[reflect.Type]reflect.Type{}}
	s.Registry = huma.NewMapRegistry(schemaPrefix, s.name)
	for public, form := range map[reflect.Type]reflect.Type{
		reflect.TypeFor[api.Container]():     reflect.TypeFor[api.ContainerJSON](),
		reflect.TypeFor[api.CreateRequest](): reflect.TypeFor[api.CreateJSON](),
		reflect.TypeFor[api.SetRequest]():    reflect.TypeFor[api.SetJSON](),
	} {
		s.RegisterTypeAlias(public, form)
		s.public[form] = public
	}
	s.addSettings(api.CreateRequest{}, (*setting.Setting).ForCreate)
	s.addSettings(api.SetRequest{}, (*setting.Setting).ForSet)
	delete(s.SchemaFromRef(s.of(api.Container{}).Ref).Properties, "mounts") // a response has bind and volume instead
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
	if _, taken := s.source.comments["api."+t.Name()]; taken && strings.HasPrefix(t.String(), "cluster.") &&
		t.Name() != "Blocker" {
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
		// Later sentences address Go programmers.
		schema.Description, _, _ = strings.Cut(s.source.comments[t.String()], ". ")
		schema.AdditionalProperties = nil // later versions add fields
	}
}

// addSettings adds the settings that a request can have to its schema.
func (s *schemas) addSettings(request any, keep func(*setting.Setting) bool) {
	object := s.SchemaFromRef(s.of(request).Ref)
	for _, row := range setting.Where(keep) {
		property := s.Schema(row.Kind.Type, true, "")
		s.describeValue(property, row.Kind.Type)
		property.Nullable = false
		property.Description = strings.TrimSpace(property.Description + " As --" + row.Flag() + ": " +
			api.NewSetting(row).Help)
		object.Properties[row.Key] = property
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
			// huma cannot make a reference nullable
			if property.Ref != "" && f.Type.Kind() == reflect.Pointer && options == "" {
				*property = huma.Schema{OneOf: []*huma.Schema{{Ref: property.Ref}, {Type: "null"}}}
			}
			property.Nullable = property.Nullable && options == "" // otherwise an empty value is omitted
			property.Description = strings.TrimSpace(property.Description + " " + s.source.fieldComment(t.String(),
				f.Name))
		}
	}
}

// describeValue corrects the schema of a type that has its own JSON methods, and lists the values of an enumeration.
func (s *schemas) describeValue(schema *huma.Schema, t reflect.Type) {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch {
	case t == reflect.TypeFor[time.Duration]():
		panic("openapi: a time.Duration would be sent in nanoseconds; use api.Duration")
	case t == reflect.TypeFor[api.Duration](), t == reflect.TypeFor[cluster.Millis]():
		*schema = huma.Schema{Type: huma.TypeString, Description: `A duration such as "30s" or "1h30m".`}
	case t == reflect.TypeFor[cluster.Millicores]():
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
