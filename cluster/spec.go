package cluster

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"
)

// Spec is what the user asked for. Its JSON keys are those of the API. Package setting describes each field.
type Spec struct {
	Name     string            `json:"name"`
	Template string            `json:"template"`
	Hostname string            `json:"hostname"`
	Text     string            `json:"description,omitempty"`
	Labels   map[string]string `json:"labels,omitempty"`

	Limits
	Rules
	Application // overrides the template's image

	// Storage is the storage pool of the private layer. Empty means local, and in a request the project's default.
	Storage string `json:"storage,omitempty" since:"3"`

	Mounts   []Mount  `json:"mounts,omitempty"` // host directories and volumes
	Features Features `json:"feature,omitempty"`

	Network       string          `json:"network,omitempty"`      // of eth0; empty: the default network
	MAC           string          `json:"mac"`                    // of eth0; in a request, empty: an assigned one
	Addresses     []string        `json:"addresses"`              // of eth0, in CIDR notation; in a request, as for ip
	DHCP          bool            `json:"dhcp,omitempty"`         // eth0 leases its IPv4 address; see ip
	NICs          []NIC           `json:"nic,omitempty"`          // interfaces other than eth0
	Firewall      *Firewall       `json:"firewall,omitempty"`     // nil allows all traffic
	Ports         []PublishedPort `json:"publish,omitempty"`      // published on every host
	NameServers   []string        `json:"nameserver,omitempty"`   // empty: the cluster's
	SearchDomains []string        `json:"searchdomain,omitempty"` // empty: the cluster's

	FilterExceptions

	OnBoot    OnBoot        `json:"onboot,omitempty"`    // what to do when its host boots
	BootOrder int           `json:"bootorder,omitempty"` // higher values start first
	Restart   RestartPolicy `json:"restart,omitempty"`   // what to do when its init exits; empty: on-failure
	Disabled  bool          `json:"disabled,omitempty"`  // it is stopped and cannot be started

	SleepSettings

	// Remove moves it to the trash when its init or command ends, or when a user stops it. Expires does so at a time.
	Remove  bool   `json:"rm,omitempty" since:"3"`
	Expires Moment `json:"expires,omitempty" since:"3"`

	RPOMS Millis `json:"rpo,omitempty"` // the lag that the standby should not exceed; 0: high availability is off
	// MaxLagMS is the lag above which the standby does not take over by itself; 0: six times the RPO.
	MaxLagMS Millis `json:"max_lag,omitempty"`
}

// HighlyAvailable reports whether the container is to have a standby.
func (s *Spec) HighlyAvailable() bool { return s.RPOMS > 0 }

// RPO returns the recovery point objective.
func (s *Spec) RPO() time.Duration { return s.RPOMS.Duration() }

// MaxLag returns the lag above which the standby takes over only if a user accepts the loss.
func (s *Spec) MaxLag() time.Duration { return cmp.Or(s.MaxLagMS, MaxLagFactor*s.RPOMS).Duration() }

// Values holds some fields of a Spec by their JSON keys. An empty list or map is the same as nil.
type Values map[string]any

// specFields maps each JSON key to its field of Spec.
var specFields = sync.OnceValue(func() map[string]reflect.StructField { return jsonFields(reflect.TypeFor[Spec]()) })

func jsonFields(t reflect.Type) map[string]reflect.StructField {
	fields := map[string]reflect.StructField{}
	for _, f := range reflect.VisibleFields(t) {
		if key, _, _ := strings.Cut(f.Tag.Get("json"), ","); key != "" {
			fields[key] = f
		}
	}
	return fields
}

// ValuesOf returns all fields of a Spec, or of one of its parts, such as Limits.
func ValuesOf(part any) Values {
	v := reflect.ValueOf(part)
	values := Values{}
	for key, f := range jsonFields(v.Type()) {
		values[key] = nilIfEmpty(v.FieldByIndex(f.Index)).Interface()
	}
	return values
}

// Value returns the field that has the given key, or nil if there is none.
func (s *Spec) Value(key string) any {
	f, ok := specFields()[key]
	if !ok {
		return nil
	}
	return nilIfEmpty(reflect.ValueOf(s).Elem().FieldByIndex(f.Index)).Interface()
}

func nilIfEmpty(v reflect.Value) reflect.Value {
	collection := v.Kind() == reflect.Slice || v.Kind() == reflect.Map
	if collection && v.Len() == 0 {
		return reflect.Zero(v.Type())
	}
	return v
}

// Changes returns the values of to that differ from those of s.
func (s *Spec) Changes(to *Spec) Values {
	changed := Values{}
	for key := range specFields() {
		if value := to.Value(key); !reflect.DeepEqual(s.Value(key), value) {
			changed[key] = value
		}
	}
	return changed
}

// With returns the spec with the values, which it does not validate. It fails with ErrInvalid if a key is unknown, or
// if a value cannot be converted to the type of its field.
func (s Spec) With(values Values) (Spec, error) {
	for _, key := range slices.Sorted(maps.Keys(values)) {
		f, known := specFields()[key]
		v := reflect.ValueOf(values[key])
		if !known || !v.IsValid() || !v.CanConvert(f.Type) {
			return s, Refuse(ErrInvalid, "a container has no setting %q of type %T", key, values[key])
		}
		reflect.ValueOf(&s).Elem().FieldByIndex(f.Index).Set(nilIfEmpty(v.Convert(f.Type)))
	}
	return s, nil
}

// UnmarshalJSON implements json.Unmarshaler. It gives each value the type of its field, and rejects unknown keys.
func (v *Values) UnmarshalJSON(b []byte) error {
	var spec Spec
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	err := cmp.Or(d.Decode(&spec), json.Unmarshal(b, (*map[string]any)(v)))
	for key := range *v {
		(*v)[key] = spec.Value(key)
	}
	return err
}
