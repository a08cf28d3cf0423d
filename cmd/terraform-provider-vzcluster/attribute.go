package main

import (
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-framework/types"
	"github.com/hashicorp/terraform-plugin-go/tftypes"

	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/internal/settingdiff"
)

var parse settingdiff.Parser = func(p setting.Patch, s *setting.Setting, words []string) error {
	return p.Parse(s, words...)
}

// object holds attributes in the text form of package setting, by key.
type object map[string][]string

func (o object) text(key string) string { return strings.Join(o[key], ",") }
func (o object) on(key string) bool     { return o.text(key) == "true" }

// pairs returns the entries of a map.
func (o object) pairs(key string) map[string]string {
	m, _ := setting.ParseLabels(o[key]) // wordsOf has written them
	return m
}

func (o object) has(key string) bool {
	_, ok := o[key]
	return ok
}

// values holds the attributes of a configuration, a plan or a state, by key. A missing one is null.
type values map[string]tftypes.Value

// split returns the attributes of a Terraform object, or nil if it is null.
func split(raw tftypes.Value) values {
	if raw.IsNull() {
		return nil
	}
	var all map[string]tftypes.Value
	_ = raw.As(&all) // the framework has checked it against the schema
	return maps.Clone(all)
}

// object returns the attributes that are known and not null.
func (v values) object() object {
	o := object{}
	for key, value := range v {
		if !value.IsNull() && value.IsFullyKnown() {
			o[key] = wordsOf(value)
		}
	}
	return o
}

// wordsOf returns the text form of a known value.
func wordsOf(v tftypes.Value) (words []string) {
	var (
		text  string
		on    bool
		list  []tftypes.Value
		pairs map[string]tftypes.Value
	)
	switch {
	case v.As(&text) == nil:
		return []string{text}
	case v.As(&on) == nil:
		return []string{strconv.FormatBool(on)}
	case v.As(&list) == nil:
		for _, element := range list {
			words = append(words, wordsOf(element)[0])
		}
	case v.As(&pairs) == nil:
		for _, key := range slices.Sorted(maps.Keys(pairs)) {
			words = append(words, key+"="+wordsOf(pairs[key])[0])
		}
	}
	return words
}

// mode says what it means if a configuration omits an attribute.
type mode int

const (
	// enforced stands for the default. Any other value is drift.
	enforced mode = iota
	// optional is null in the state, whatever value the cluster has. It is reset to the default when it is removed from
	// the configuration.
	optional
	chosen   // the cluster's value is accepted, and is in the state
	output   // like chosen, but it cannot be configured
	required // it cannot be omitted
)

// attribute is one attribute of a resource. Its Setting gives the key, the syntax and the help. Its Effect is
// setting.AtCreation if a change replaces the resource.
type attribute struct {
	*setting.Setting
	mode      mode
	preset    []string // the default
	sensitive bool

	accepts func(has, wanted []string) bool // nil: the parsed values are compared
	follows []string                        // an output is unknown in a plan that changes one of these attributes
	partOf  string                          // it replaces the resource only if this attribute already had a value
	onlyAdd string                          // the warning for a plan that removes an element; empty: none
}

// Settings of the table whose syntax other attributes use.
const (
	asText, asBool, asCount, asSize, asCores, asList = "description", "stay", "inodes", "swap", "cpus", "command"
	asMap, asFirewall                                = "labels", "firewall"
)

// define returns an attribute that is no setting of a container. It has the syntax of the setting like, and its
// default is zero.
func define(key, like string, m mode, help string) attribute {
	return attribute{
		Setting: &setting.Setting{Key: key, Kind: setting.Find(like).Kind, Help: help}, mode: m,
		preset: map[string][]string{
			asText: {""}, asBool: {"false"}, asCount: {"0"}, asSize: {"0"}, asCores: {"0"},
		}[like],
	}
}

// fixed is like define for an attribute whose change replaces the resource.
func fixed(key, like string, m mode, help string) attribute {
	a := define(key, like, m, help)
	a.Effect = setting.AtCreation
	return a
}

func (a attribute) schema() schema.Attribute {
	help := strings.ReplaceAll(a.Help, "`", "")
	isRequired := a.mode == required
	isOptional := !isRequired && a.mode != output
	switch t := a.valueType(); {
	case t.Is(tftypes.Bool):
		return schema.BoolAttribute{
			Description: help, Required: isRequired, Optional: isOptional, Computed: !isRequired,
		}
	case t.Is(tftypes.Map{}):
		return schema.MapAttribute{
			Description: help, Required: isRequired, Optional: isOptional, Computed: !isRequired,
			Sensitive: a.sensitive, ElementType: types.StringType,
		}
	case t.Is(tftypes.List{}):
		return schema.ListAttribute{
			Description: help, Required: isRequired, Optional: isOptional, Computed: !isRequired,
			Sensitive: a.sensitive, ElementType: types.StringType,
		}
	}
	return schema.StringAttribute{
		Description: help, Required: isRequired, Optional: isOptional, Computed: !isRequired, Sensitive: a.sensitive,
	}
}

// valueType returns the type in Terraform. Numbers are strings, because many of them take a unit.
func (a attribute) valueType() tftypes.Type {
	switch kind := a.Kind.Type.Kind(); {
	case kind == reflect.Bool:
		return tftypes.Bool
	case kind == reflect.Map:
		return tftypes.Map{ElementType: tftypes.String}
	case a.Kind.List:
		return tftypes.List{ElementType: tftypes.String}
	}
	return tftypes.String
}

// value is the inverse of wordsOf.
func (a attribute) value(words []string) tftypes.Value {
	list := []tftypes.Value{}
	pairs := map[string]tftypes.Value{}
	for _, word := range words {
		key, value, _ := strings.Cut(word, "=")
		list = append(list, tftypes.NewValue(tftypes.String, word))
		pairs[key] = tftypes.NewValue(tftypes.String, value)
	}
	switch t := a.valueType(); {
	case t.Is(tftypes.Bool):
		return tftypes.NewValue(t, slices.Contains(words, "true"))
	case t.Is(tftypes.Map{}):
		return tftypes.NewValue(t, pairs)
	case t.Is(tftypes.List{}):
		return tftypes.NewValue(t, list)
	}
	return tftypes.NewValue(tftypes.String, strings.Join(words, ","))
}

func (a attribute) null() tftypes.Value { return tftypes.NewValue(a.valueType(), nil) }

func (a attribute) unknown() tftypes.Value {
	return tftypes.NewValue(a.valueType(), tftypes.UnknownValue)
}

// words returns the text form of a known value, or the default if it is null.
func (a attribute) words(v tftypes.Value) []string {
	if v.IsNull() {
		return a.preset
	}
	return wordsOf(v)
}

// satisfied reports whether the current words meet the request, which may be spelled differently.
func (a attribute) satisfied(has, wanted []string) bool {
	if slices.Equal(has, wanted) {
		return true
	}
	if a.accepts != nil {
		return a.accepts(has, wanted)
	}
	differs, err := parse.Diff(a.Setting, has, wanted, object{})
	return err == nil && !differs
}

// plan returns the planned value for an existing resource. Terraform sees no change if that is the prior value.
func (a attribute) plan(config, prior tftypes.Value) tftypes.Value {
	if config.IsNull() && a.mode >= chosen {
		return prior
	}
	if config.IsFullyKnown() && !prior.IsNull() && a.satisfied(wordsOf(prior), a.words(config)) {
		return prior
	}
	return config
}

// refresh returns the value for the state, given the words that the cluster has. It keeps the user's spelling.
func (a attribute) refresh(prior tftypes.Value, has []string) tftypes.Value {
	switch {
	case prior.IsNull() && a.mode >= chosen:
	case prior.IsNull() && a.mode == optional, a.mode != output && a.satisfied(has, a.words(prior)):
		return prior
	}
	return a.value(has)
}
