package api

import (
	"encoding/json"
	"errors"
	"maps"
	"reflect"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// The JSON of Container, CreateRequest and SetRequest is flat, and each setting has the name of its flag, with "_" for
// "-". The Go types group the settings as the cluster stores them. This file converts between the two.

// DefaultLimits returns the limits that the server gives a new container unless the request names others.
func DefaultLimits() cluster.Limits {
	return cluster.Limits{RAM: 512 << 20, MilliCPU: 1000, CPUUnits: 1024, Disk: 2 << 30, PIDs: 4096}
}

// LimitFields is the JSON form of cluster.Limits.
type LimitFields struct {
	RAM           *int64           `json:"ram,omitempty"`             // memory in bytes
	Swap          *int64           `json:"swap,omitempty"`            // bytes of swap in addition to ram
	SoftRAM       *int64           `json:"ram_soft,omitempty"`        // bytes above which memory is reclaimed; 0: off
	MilliCPU      *Cores           `json:"cpus,omitempty"`            // CPU time in cores; 0: unlimited
	CPUUnits      *int64           `json:"cpuunits,omitempty"`        // relative CPU weight; 1024 is normal
	CPUCount      *int64           `json:"cpu_count,omitempty"`       // CPUs visible inside; 0: enough for cpus
	CPUMask       *string          `json:"cpu_mask,omitempty"`        // allowed CPUs, such as "0-3,8" or "all"; empty: the host chooses
	NUMANodes     *string          `json:"numa,omitempty"`            // allowed NUMA nodes; empty: all
	PIDs          *int64           `json:"pids,omitempty"`            // processes and threads; 0: unlimited
	Disk          *int64           `json:"disk,omitempty"`            // bytes of the private layer; 0: not reserved
	Files         *int64           `json:"inodes,omitempty"`          // files in the private layer; 0: derived from disk
	SoftDisk      *int64           `json:"disk_soft,omitempty"`       // bytes above which an event is recorded; 0: off
	SoftFiles     *int64           `json:"inodes_soft,omitempty"`     // files above which an event is recorded; 0: off
	SoftOpenFiles *int64           `json:"open_files_soft,omitempty"` // open files above which an event is recorded; 0: off
	SoftSockets   *int64           `json:"sockets_soft,omitempty"`    // sockets above which an event is recorded; 0: off
	IOWeight      *int64           `json:"io_weight,omitempty"`       // from 1 to 1000; 100 is normal
	ReadRate      *int64           `json:"read_rate,omitempty"`       // bytes per second; 0: unlimited
	WriteRate     *int64           `json:"write_rate,omitempty"`      // bytes per second; 0: unlimited
	ReadIOPS      *int64           `json:"read_iops,omitempty"`       // operations per second; 0: unlimited
	WriteIOPS     *int64           `json:"write_iops,omitempty"`      // operations per second; 0: unlimited
	NetIn         *cluster.BitRate `json:"net_in,omitempty"`          // bits per second to the container; 0: unlimited
	NetOut        *cluster.BitRate `json:"net_out,omitempty"`         // bits per second from the container; 0: unlimited
	NetReserved   *cluster.BitRate `json:"net_reserved,omitempty"`    // bits per second that are reserved on the host
}

// limitFields returns pointers into l, so that encoding reads l and decoding writes it.
func limitFields(l *cluster.Limits) LimitFields {
	return LimitFields{
		&l.RAM, &l.Swap, &l.SoftRAM, (*Cores)(&l.MilliCPU), &l.CPUUnits, &l.CPUCount, &l.CPUMask, &l.NUMANodes, &l.PIDs,
		&l.Disk, &l.Files, &l.SoftDisk, &l.SoftFiles, &l.SoftOpenFiles, &l.SoftSockets, &l.IOWeight, &l.ReadRate,
		&l.WriteRate, &l.ReadIOPS, &l.WriteIOPS, &l.NetIn, &l.NetOut, &l.Network,
	}
}

// RuleFields is the JSON form of cluster.Rules.
type RuleFields struct {
	Constraints   *[]cluster.Constraint `json:"constraint,omitempty"`   // requirements on the host
	Affinities    *[]cluster.Affinity   `json:"affinity,omitempty"`     // preferences for hosts
	Group         *string               `json:"group,omitempty"`        // the group that max_per_host and max_per_zone count
	MaxPerHost    *int                  `json:"max_per_host,omitempty"` // 0: unlimited
	MaxPerZone    *int                  `json:"max_per_zone,omitempty"` // 0: unlimited
	Priority      *int                  `json:"priority,omitempty"`     // from -1000 to 1000; higher priorities can displace lower ones
	Preempt       *cluster.Preempt      `json:"preempt,omitempty"`      // how it displaces others; omitted: by live migration
	Policy        *cluster.Placement    `json:"policy,omitempty"`       // omitted: the cluster's
	Pinned        *string               `json:"pin,omitempty"`          // the only allowed host
	Guarantee     *int64                `json:"guarantee,omitempty"`    // bytes of memory that are never overcommitted
	Stay          *bool                 `json:"stay,omitempty"`         // only a drain may migrate it
	Window        *cluster.Window       `json:"window,omitempty"`       // when plans may migrate it
	MaxDowntimeMS *millis               `json:"max_downtime,omitempty"` // of migrations in plans; 0: no limit
}

// ruleFields is like limitFields.
func ruleFields(r *cluster.Rules) RuleFields {
	return RuleFields{
		&r.Constraints, &r.Affinities, &r.Group, &r.MaxPerHost, &r.MaxPerZone, &r.Priority, &r.Preempt, &r.Policy,
		&r.Pinned, &r.Guarantee, &r.Stay, &r.Window, (*millis)(&r.MaxDowntimeMS),
	}
}

// without returns fields, a struct of pointers, without those whose value equals that in usual.
func without[T any](fields, usual T) T {
	f, u := reflect.ValueOf(&fields).Elem(), reflect.ValueOf(usual)
	for i := range f.NumField() {
		if reflect.DeepEqual(f.Field(i).Interface(), u.Field(i).Interface()) {
			f.Field(i).SetZero()
		}
	}
	return fields
}

// MountFields is the JSON form of a list of mounts.
type MountFields struct {
	Bind   []cluster.Mount `json:"bind,omitempty"`   // host directories
	Volume []cluster.Mount `json:"volume,omitempty"` // volumes
}

func mountFields(mounts []cluster.Mount) (f MountFields) {
	for _, m := range mounts {
		if m.Volume == "" {
			f.Bind = append(f.Bind, m)
		} else {
			f.Volume = append(f.Volume, m)
		}
	}
	return f
}

func (f MountFields) mounts() ([]cluster.Mount, error) {
	all := slices.Concat(f.Bind, f.Volume)
	for i, m := range all {
		if (m.Volume == "") != (i < len(f.Bind)) {
			return nil, errors.New(`an entry of "bind" needs a source, and an entry of "volume" needs a volume`)
		}
	}
	return all, nil
}

// These types have the fields of the types that they are defined by, but not their JSON methods.
type (
	// ContainerFields holds the fields of a Container that need no conversion.
	ContainerFields Container
	// CreateFields holds the fields of a CreateRequest that need no conversion.
	CreateFields CreateRequest
	// SetFields holds the fields of a SetRequest that need no conversion.
	SetFields SetRequest
	// CloneFields holds the fields of a CloneRequest that need no conversion.
	CloneFields CloneRequest
)

type containerJSON struct {
	*ContainerFields
	LimitFields
	RuleFields
	MountFields
	RPO    millis `json:"rpo,omitempty"`     // how far the standby may be behind
	MaxLag millis `json:"max_lag,omitempty"` // with ha: the lag above which the standby does not take over by itself; 0: six times rpo
}

type createJSON struct {
	*CreateFields
	LimitFields
	RuleFields
	MountFields
	RPO    *millis         `json:"rpo,omitempty"`     // with ha: how far the standby may be behind
	MaxLag *millis         `json:"max_lag,omitempty"` // with ha: the lag above which the standby does not take over by itself; 0: six times rpo
	State  cluster.Desired `json:"state,omitempty"`   // running or stopped; omitted: stopped
}

type setJSON struct {
	*SetFields
	RuleFields
	MountFields
	CPUs    *Cores   `json:"cpus,omitempty"`    // CPU time in cores; 0: unlimited
	RPO     *millis  `json:"rpo,omitempty"`     // with ha: how far the standby may be behind
	MaxLag  *millis  `json:"max_lag,omitempty"` // with ha: the lag above which the standby does not take over by itself; 0: six times rpo
	Feature []string `json:"feature,omitempty"` // NAME enables a feature and NAME=off disables it; all but dhcp-server apply at the next start
}

type cloneJSON struct {
	*CloneFields
	MountFields
}

// JSONForms maps each type that converts its fields to the struct that its JSON is made from.
func JSONForms() map[reflect.Type]reflect.Type {
	return map[reflect.Type]reflect.Type{
		reflect.TypeFor[Container]():     reflect.TypeFor[containerJSON](),
		reflect.TypeFor[CreateRequest](): reflect.TypeFor[createJSON](),
		reflect.TypeFor[SetRequest]():    reflect.TypeFor[setJSON](),
		reflect.TypeFor[CloneRequest]():  reflect.TypeFor[cloneJSON](),
		reflect.TypeFor[millis]():        reflect.TypeFor[Duration](),
	}
}

// MarshalJSON implements json.Marshaler. It includes every limit, because an omitted one would stand for its default.
func (c Container) MarshalJSON() ([]byte, error) {
	return json.Marshal(containerJSON{
		(*ContainerFields)(&c), limitFields(&c.Limits), without(ruleFields(&c.Rules), ruleFields(&cluster.Rules{})),
		mountFields(c.Mounts), millis(c.HA.RPOMS), millis(c.HA.MaxLagMS),
	})
}

// UnmarshalJSON implements json.Unmarshaler.
func (c *Container) UnmarshalJSON(b []byte) error {
	*c = Container{}
	j := containerJSON{ContainerFields: (*ContainerFields)(c), LimitFields: limitFields(&c.Limits), RuleFields: ruleFields(&c.Rules)}
	err := json.Unmarshal(b, &j)
	c.Mounts = slices.Concat(j.Bind, j.Volume)
	return err
}

// MarshalJSON implements json.Marshaler. It omits default limits, which the server supplies.
func (r CreateRequest) MarshalJSON() ([]byte, error) {
	usual := DefaultLimits()
	if r.Limits == (cluster.Limits{}) {
		r.Limits = usual
	}
	j := createJSON{
		(*CreateFields)(&r), without(limitFields(&r.Limits), limitFields(&usual)),
		without(ruleFields(&r.Rules), ruleFields(&cluster.Rules{})), mountFields(r.Mounts), (*millis)(r.RPOMS), (*millis)(r.MaxLagMS), "",
	}
	if r.Start {
		j.State = cluster.WantRunning
	}
	return json.Marshal(j)
}

// UnmarshalJSON implements json.Unmarshaler. It supplies the default limits, accepts the text form of settings, ignores
// the read-only fields of a Container, and rejects unknown fields.
func (r *CreateRequest) UnmarshalJSON(b []byte) error {
	fields, err := readSettings(b)
	if err != nil {
		return err
	}
	dropReadOnly(fields)
	*r = CreateRequest{Limits: DefaultLimits()}
	j := createJSON{CreateFields: (*CreateFields)(r), LimitFields: limitFields(&r.Limits), RuleFields: ruleFields(&r.Rules)}
	if err := decodeSettings(fields, &j); err != nil {
		return err
	}
	r.RPOMS, r.MaxLagMS, r.Start = (*int64)(j.RPO), (*int64)(j.MaxLag), j.State == cluster.WantRunning
	switch {
	case j.State != "" && j.State != cluster.WantRunning && j.State != cluster.WantStopped:
		return Errorf(CodeUsage, "use running or stopped", "invalid state %q", j.State)
	case r.Start && r.Disabled:
		return Errorf(CodeUsage, "", "a disabled container cannot be running")
	}
	r.Mounts, err = j.mounts()
	return err
}

// MarshalJSON implements json.Marshaler.
func (r SetRequest) MarshalJSON() ([]byte, error) {
	j := setJSON{SetFields: (*SetFields)(&r), MountFields: mountFields(r.MountAdd), CPUs: (*Cores)(r.MilliCPU), RPO: (*millis)(r.RPOMS), MaxLag: (*millis)(r.MaxLagMS)}
	if r.someRules != nil {
		j.RuleFields = *r.someRules
	} else if r.Rules != nil {
		all := *r.Rules // null would leave a list unchanged
		all.Constraints, all.Affinities = append([]cluster.Constraint{}, all.Constraints...), append([]cluster.Affinity{}, all.Affinities...)
		j.RuleFields = ruleFields(&all)
	}
	for _, name := range slices.Sorted(maps.Keys(r.Features)) {
		if !r.Features[name] {
			name += "=off"
		}
		j.Feature = append(j.Feature, name)
	}
	return json.Marshal(j)
}

// UnmarshalJSON implements json.Unmarshaler. It accepts the text form of settings and rejects unknown fields. The
// request may name only some rules, so read them with RulesOver.
func (r *SetRequest) UnmarshalJSON(b []byte) error {
	fields, err := readSettings(b)
	if err != nil {
		return err
	}
	*r = SetRequest{}
	j := setJSON{SetFields: (*SetFields)(r)}
	if err := decodeSettings(fields, &j); err != nil {
		return err
	}
	r.MilliCPU, r.RPOMS, r.MaxLagMS = (*int64)(j.CPUs), (*int64)(j.RPO), (*int64)(j.MaxLag)
	for _, list := range []*[]string{&r.NameServers, &r.SearchDomains} {
		if *list != nil && len(*list) == 0 {
			*list = []string{cluster.DefaultDNS}
		}
	}
	if j.RuleFields != (RuleFields{}) {
		r.someRules = &j.RuleFields
		r.Rules = r.RulesOver(cluster.Rules{})
	}
	if r.Features, err = ParseFeatures(j.Feature); err != nil {
		return err
	}
	r.MountAdd, err = j.mounts()
	return err
}

// RulesOver returns old with the request's changes applied, or nil if the request names no rule.
func (r SetRequest) RulesOver(old cluster.Rules) *cluster.Rules {
	if r.someRules == nil {
		return r.Rules
	}
	from, to := reflect.ValueOf(*r.someRules), reflect.ValueOf(ruleFields(&old))
	for i := range from.NumField() {
		switch v := from.Field(i).Elem(); {
		case !v.IsValid():
		case v.Kind() == reflect.Slice && v.Len() == 0:
			to.Field(i).Elem().SetZero()
		default:
			to.Field(i).Elem().Set(v)
		}
	}
	return &old
}

// MarshalJSON implements json.Marshaler.
func (r CloneRequest) MarshalJSON() ([]byte, error) {
	return json.Marshal(cloneJSON{(*CloneFields)(&r), mountFields(r.MountAdd)})
}

// UnmarshalJSON implements json.Unmarshaler. It accepts the text form of settings and rejects unknown fields.
func (r *CloneRequest) UnmarshalJSON(b []byte) error {
	fields, err := readSettings(b)
	if err != nil {
		return err
	}
	*r = CloneRequest{}
	j := cloneJSON{CloneFields: (*CloneFields)(r)}
	if err := decodeSettings(fields, &j); err != nil {
		return err
	}
	r.MountAdd, err = j.mounts()
	return err
}
