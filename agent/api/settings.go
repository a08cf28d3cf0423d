package api

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

// The JSON of Container, CreateRequest, SetRequest and CloneRequest is flat, and has the keys of package setting.

// Setting describes one setting of a container.
type Setting struct {
	Key     string `json:"key"`               // in requests and responses
	Flag    string `json:"flag"`              // of the command line, without dashes
	Kind    string `json:"kind"`              // such as size, rate, cores, duration, number, boolean or text
	List    bool   `json:"list,omitempty"`    // its text form is a list
	Default string `json:"default,omitempty"` // of a new container, in the text form
	Unset   string `json:"unset,omitempty"`   // unless it is a list: the text form of no value, such as 0 or never
	Min     int64  `json:"min,omitempty"`     // in bytes, bits per second or milliseconds; 0 may also mean no limit
	Max     int64  `json:"max,omitempty"`
	Help    string `json:"help"`
	Group   string `json:"group"`
	Edit    bool   `json:"edit,omitempty"` // it adds to or removes from another setting, and only PATCH takes it

	Scope  setting.Scope  `json:"scope"`            // where an operator may change it; admin: nowhere
	Effect setting.Effect `json:"effect,omitempty"` // when a change takes effect; omitted: at once
}

// NewSetting converts a row of the table.
func NewSetting(s *setting.Setting) Setting {
	help := strings.ReplaceAll(s.Help, "`", "")
	unset := ""
	if !s.Kind.List {
		unset = s.Words(&cluster.Spec{})[0]
	}
	return Setting{
		s.Key, s.Flag(), s.Kind.Name, s.Kind.List, s.Default, unset, s.Min, s.Max, help, s.Group, s.Edit,
		s.Access.Scope, s.Effect,
	}
}

// SettingText is the value that a container has for one setting, in the text form that requests accept.
type SettingText struct {
	Key   string   `json:"key"`
	Words []string `json:"words"` // one word, or the entries of a list
	// if PATCH adds to this list instead of replacing it: for each word, what removes it
	Remove []Removal `json:"remove,omitempty"`
}

// Removal is the key and the word of a PATCH that remove one entry of a list.
type Removal struct {
	Key  string `json:"key"`
	Word string `json:"word"`
}

// NewSettingTexts returns the values of all settings of a container.
func NewSettingTexts(spec *cluster.Spec) (all []SettingText) {
	for _, s := range setting.Where((*setting.Setting).ForCreate) {
		text := SettingText{Key: s.Key, Words: append([]string{}, s.Words(spec)...)}
		for _, word := range text.Words {
			if s.Remove != nil {
				key, removal := s.Remove(word)
				text.Remove = append(text.Remove, Removal{key, removal})
			}
		}
		all = append(all, text)
	}
	return all
}

// MountFields is the JSON form of a list of mounts.
type MountFields struct {
	Bind   []cluster.Mount `json:"bind,omitempty"`   // host directories
	Volume []cluster.Mount `json:"volume,omitempty"` // volumes
}

// Mounts returns the host directories and then the volumes.
func (f MountFields) Mounts() []cluster.Mount { return slices.Concat(f.Bind, f.Volume) }

// These types have the fields of the types that they are defined by, but not their JSON methods.
type (
	// ContainerFields holds the fields of a Container that need no conversion.
	ContainerFields Container
	// CreateFields holds the fields of a CreateRequest that are no settings.
	CreateFields CreateRequest
)

// ContainerJSON is the JSON form of a Container.
type ContainerJSON struct {
	ID   int    `json:"id"`   // the CTID, 101 or higher
	Name string `json:"name"` // unique in its project

	ContainerFields // without Mounts; the fields above replace its own, so that they come first
	MountFields
}

// CreateJSON is the JSON form of a CreateRequest, without its settings.
type CreateJSON struct {
	CreateFields
	State cluster.Desired `json:"state,omitempty"` // running or stopped; omitted: stopped
}

// MarshalJSON implements json.Marshaler.
func (c Container) MarshalJSON() ([]byte, error) {
	of := func(key string) []cluster.Mount { return setting.Find(key).Get(&c.Spec).([]cluster.Mount) }
	mounts := MountFields{of("bind"), of("volume")}
	c.Mounts = nil
	return json.Marshal(ContainerJSON{c.ID, c.Name, ContainerFields(c), mounts})
}

// UnmarshalJSON implements json.Unmarshaler.
func (c *Container) UnmarshalJSON(b []byte) error {
	var j ContainerJSON
	err := json.Unmarshal(b, &j)
	*c = Container(j.ContainerFields)
	c.ID = j.ID
	c.Name = j.Name
	c.Mounts = j.MountFields.Mounts()
	return err
}

// MarshalJSON implements json.Marshaler. It omits the defaults, which the server supplies.
func (r CreateRequest) MarshalJSON() ([]byte, error) {
	usual := setting.Defaults()
	j := CreateJSON{CreateFields: CreateFields(r)}
	if r.Limits == (cluster.Limits{}) {
		r.Limits = usual.Limits
	}
	if r.Start {
		j.State = cluster.WantRunning
	}
	all := setting.Diff(&usual, &r.Spec)
	for _, key := range r.Chosen {
		all[key] = r.Value(key)
	}
	others, _ := json.Marshal(j) // it has only plain values
	if err := json.Unmarshal(others, &all); err != nil {
		return nil, err
	}
	return json.Marshal(all)
}

// UnmarshalJSON implements json.Unmarshaler. It supplies the defaults, accepts the text form of settings, ignores the
// read-only fields of a Container, and rejects unknown fields.
func (r *CreateRequest) UnmarshalJSON(b []byte) error {
	fields, err := readObject(b)
	if err != nil {
		return err
	}
	dropReadOnly(fields)
	var j CreateJSON
	patch, err := fields.decode((*setting.Setting).ForCreate, &j)
	if err != nil {
		return err
	}
	*r = CreateRequest(j.CreateFields)
	r.Start = j.State == cluster.WantRunning
	r.Chosen = patch.UsualLimits()
	switch r.Spec, err = patch.Apply(setting.Defaults()); {
	case err != nil:
		return Errorf(CodeUsage, "", "%v", err)
	case j.State != "" && !r.Start && j.State != cluster.WantStopped:
		return Errorf(CodeUsage, "use running or stopped", "invalid state %q", j.State)
	case r.Start && r.Disabled:
		return Errorf(CodeUsage, "", "a disabled container cannot be running")
	}
	return nil
}

// WithDefaults returns the request with the defaults of a project for the limits that it omits.
func (r CreateRequest) WithDefaults(rules cluster.ProjectRules) CreateRequest {
	usual := setting.Defaults()
	values := usual.Changes(&cluster.Spec{Limits: rules.NewLimits(usual.Limits)})
	maps.DeleteFunc(values, func(key string, _ any) bool {
		return r.Value(key) != usual.Value(key) || slices.Contains(r.Chosen, key)
	})
	r.Spec, _ = r.With(values) // they come from a Spec
	return r
}

// SetRequest changes a container; omitted fields stay as they are. It is a setting.Patch, which is applied as a whole
// or not at all.
type SetRequest setting.Patch

// SetJSON is the JSON form of a SetRequest, without its settings.
type SetJSON struct {
	// bytes to add to sizes such as ram or disk, or to subtract if negative
	Delta setting.Deltas `json:"delta,omitempty"`
}

// UnmarshalJSON implements json.Unmarshaler. It accepts the text form of settings and rejects unknown fields.
func (r *SetRequest) UnmarshalJSON(b []byte) error {
	fields, err := readObject(b)
	if err != nil {
		return err
	}
	var j SetJSON
	patch, err := fields.decode((*setting.Setting).ForSet, &j)
	*r = SetRequest(patch)
	if err == nil && len(j.Delta) > 0 {
		patch[setting.DeltaKey] = j.Delta
	}
	return err
}

// UnmarshalJSON implements json.Unmarshaler. It accepts the text form of settings and rejects unknown fields.
func (r *CloneRequest) UnmarshalJSON(b []byte) error {
	type plain CloneRequest
	fields, err := readObject(b)
	if err != nil {
		return err
	}
	patch, err := fields.decode(func(s *setting.Setting) bool { return hasKey[plain](s.Key) }, (*plain)(r))
	if err != nil {
		return err
	}
	settings, _ := json.Marshal(patch) // its values were JSON
	return Decode(settings, (*plain)(r))
}

// object is a JSON object that describes a container.
type object map[string]json.RawMessage

// readObject splits a JSON object. It accepts "-" for "_" in keys, as in a manifest.
func readObject(b []byte) (object, error) {
	var spelled object
	if err := json.Unmarshal(b, &spelled); err != nil {
		return nil, err
	}
	o := object{}
	for key, value := range spelled {
		key = strings.ReplaceAll(key, "-", "_")
		if o[key] != nil {
			return nil, fmt.Errorf("the field %q is given in two spellings", key)
		}
		o[key] = value
	}
	return o, nil
}

// decode returns the accepted settings as a patch, and decodes the other fields into the struct that others points to.
func (o object) decode(accept func(*setting.Setting) bool, others any) (setting.Patch, error) {
	patch := setting.Patch{}
	rest := object{}
	for _, key := range slices.Sorted(maps.Keys(o)) {
		var err error
		if s := setting.Find(key); s == nil || !accept(s) {
			rest[key] = o[key]
		} else if string(o[key]) != "null" {
			patch[key], err = s.Kind.Decode(o[key])
		}
		if err != nil {
			return nil, invalidRequest(fmt.Errorf("%s: %w", key, err), key)
		}
	}
	b, _ := json.Marshal(rest) // its values are JSON
	return patch, Decode(b, others)
}

// hasKey reports whether the JSON of the struct T has a key.
func hasKey[T any](key string) bool {
	return slices.ContainsFunc(reflect.VisibleFields(reflect.TypeFor[T]()), func(f reflect.StructField) bool {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		return name == key
	})
}

// dropReadOnly turns the JSON of a Container into that of a CreateRequest.
func dropReadOnly(o object) {
	desired := o["desired"]
	state := string(o["state"])
	if desired != nil && state != `"running"` && state != `"stopped"` {
		o["state"] = desired
		if string(desired) != `"running"` { // a reported state, such as migrating, is no request
			delete(o, "state")
		}
	}
	var mac string
	if json.Unmarshal(o["mac"], &mac) == nil && cluster.ChosenMAC(mac) == "" && o["generation"] != nil {
		delete(o, "mac") // the cluster has assigned it
	}
	if string(o["dhcp"]) == "true" && o["ip"] == nil {
		o["ip"] = strconv.AppendQuote(nil, cluster.DHCP)
	}
	var ha HA
	if bytes.HasPrefix(o["ha"], []byte("{")) && Decode(o["ha"], &ha) == nil {
		o["ha"] = strconv.AppendBool(nil, ha.RPOMS > 0)
	}
	maps.DeleteFunc(o, func(key string, _ json.RawMessage) bool {
		accepted := setting.Find(key) != nil || slices.Contains([]string{"id", "project", "host", "state"}, key)
		return !accepted && key != "mounts" && hasKey[Container](key)
	})
}
