package cluster

import (
	"maps"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// ProjectRules bind every container of a project, also if an administrator creates or changes it.
type ProjectRules struct {
	// Firewall must allow a connection, in addition to the container's own. Nil allows all traffic.
	Firewall *Firewall `json:"firewall,omitempty"`
	Defaults Values    `json:"defaults,omitempty"` // fields of Limits, for a new container that omits them
	Maxima   Values    `json:"maxima,omitempty"`   // numeric fields of Limits
	// Networks is the stored form of Grants. Nil grants only the default network.
	Networks map[string]int64 `json:"networks,omitzero"`
	// Storage is the default storage pool; see StorageFor. AllowedStorage limits the storage pools for new disks,
	// unless it is empty. Both spell out LocalStorage.
	Storage        string   `json:"storage,omitempty" since:"3"`
	AllowedStorage []string `json:"allowed_storage,omitempty" since:"3"`
	// StorageQuotas limits the bytes of the project's disks and snapshots in each storage pool that it names.
	StorageQuotas map[string]int64 `json:"storage_quotas,omitempty" since:"3"`
}

// MaxProjectAllowRules limits the allow rules of a project's firewall, because each one is combined with every rule of
// a container.
const MaxProjectAllowRules = 8

// Grants returns the address quotas by qualified network name, where 0 is no quota. The project can attach containers
// only to these networks and to its own. The caller may change the result.
func (r ProjectRules) Grants() map[string]int64 {
	if r.Networks == nil {
		return map[string]int64{DefaultNetwork: 0}
	}
	return maps.Clone(r.Networks)
}

func (r ProjectRules) check() error {
	if err := r.Firewall.Check(); err != nil {
		return err
	}
	if r.Firewall != nil && len(slices.DeleteFunc(slices.Clone(r.Firewall.Rules),
		func(r FirewallRule) bool { return r.Action == Deny })) > MaxProjectAllowRules {
		return Refuse(ErrInvalid, "the firewall of a project can have at most %d allow rules", MaxProjectAllowRules)
	}
	for _, network := range slices.Sorted(maps.Keys(r.Networks)) {
		if r.Networks[network] < 0 {
			return Refuse(ErrInvalid, "the address quota of network %s cannot be negative; use 0 for none", network)
		}
	}
	if r.Storage != "" && !r.AllowsStorage(r.Storage) {
		return Refuse(ErrInvalid,
			"the default storage pool %s is not among the allowed ones (%s); change both together",
			r.Storage, strings.Join(r.AllowedStorage, ", "))
	}
	for _, pool := range slices.Sorted(maps.Keys(r.StorageQuotas)) {
		if bytes := r.StorageQuotas[pool]; bytes <= 0 || bytes >= MaxCharge {
			return Refuse(ErrInvalid, "the quota in storage pool %s must be above 0 and below %s", pool,
				Bytes(MaxCharge))
		}
	}
	limits := ValuesOf(Limits{})
	for _, values := range []Values{r.Defaults, r.Maxima} {
		for _, key := range slices.Sorted(maps.Keys(values)) {
			if limits[key] == nil || reflect.TypeOf(values[key]) != reflect.TypeOf(limits[key]) {
				return Refuse(ErrInvalid, "%q is not a limit of a container", key)
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(r.Maxima)) {
		most := reflect.ValueOf(r.Maxima[key])
		switch usual, set := r.Defaults[key]; {
		case !most.CanInt():
			return Refuse(ErrInvalid, "%s cannot have a maximum, because it is not a number", limitName(key))
		case most.Int() < 0:
			return Refuse(ErrInvalid, "the maximum of %s cannot be negative", limitName(key))
		case set && amount(key, usual) > amount(key, r.Maxima[key]):
			return Refuse(ErrInvalid, "the default of %s is %s, which exceeds its maximum of %s; change both together",
				limitName(key), formatLimit(key, usual), formatLimit(key, r.Maxima[key]))
		}
	}
	return r.Throttle(Limits{}).checkRates()
}

// amount returns how much a value of a numeric limit allows, as a number that can be compared.
func amount(key string, value any) int64 {
	switch n := reflect.ValueOf(value).Int(); {
	case n == 0 && key == "io_weight":
		return 100
	case n == 0 && zeroIsUnlimited(key):
		return math.MaxInt64
	default:
		return n
	}
}

// zeroIsUnlimited reports whether the value 0 removes a numeric limit.
func zeroIsUnlimited(key string) bool {
	switch key {
	case "cpus", "pids", "disk":
		return true
	}
	return isRate(key)
}

// isRate reports whether a limit is on bandwidth or I/O. Lowering one only slows a container down.
func isRate(key string) bool {
	return slices.Contains([]string{"read_rate", "write_rate", "read_iops", "write_iops", "net_in", "net_out"}, key)
}

func limitName(key string) string { return strings.ReplaceAll(key, "_", "-") }

func formatLimit(key string, value any) string {
	n := reflect.ValueOf(value).Int()
	switch rate, isBits := value.(BitRate); {
	case amount(key, value) == math.MaxInt64:
		return "unlimited"
	case isBits:
		return rate.String()
	case key == "cpus":
		return Cores(n)
	case slices.Contains([]string{"ram", "swap", "ram_soft", "disk", "disk_soft", "read_rate", "write_rate"}, key):
		return Bytes(n)
	}
	return strconv.FormatInt(n, 10)
}

// Exceeded returns the sorted keys of the limits that are above their maximum.
func (r ProjectRules) Exceeded(l Limits) (keys []string) {
	for key, most := range r.Maxima {
		if amount(key, (&Spec{Limits: l}).Value(key)) > amount(key, most) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// lower returns l with the chosen limits lowered to their maxima.
func (r ProjectRules) lower(l Limits, chosen func(key string) bool) Limits {
	values := Values{}
	for _, key := range r.Exceeded(l) {
		if chosen(key) {
			values[key] = r.Maxima[key]
		}
	}
	spec, _ := Spec{Limits: l}.With(values) // check has seen the keys and types
	return spec.Limits
}

// Throttle returns l with the limits on bandwidth and I/O lowered to their maxima.
func (r ProjectRules) Throttle(l Limits) Limits { return r.lower(l, isRate) }

// NewLimits returns the limits of a new container for which the user has chosen none. usual holds the defaults that
// apply without a project's rules.
func (r ProjectRules) NewLimits(usual Limits) Limits {
	spec, _ := Spec{Limits: usual}.With(r.Defaults) // check has seen the keys and types
	return r.lower(spec.Limits, func(string) bool { return true })
}

// AdmitLimits returns ErrQuota if a limit of c is above its maximum, unless former, which may be nil, had as much.
func (p *Project) AdmitLimits(former, c *Container) error {
	for _, key := range p.Exceeded(c.Limits) {
		if former == nil || amount(key, c.Value(key)) > amount(key, former.Value(key)) {
			return Refuse(ErrQuota, "the maximum of %s in project %s is %s, and the container would have %s; "+
				"choose a lower value, or ask an administrator to raise the maximum", limitName(key), p.Name,
				formatLimit(key, p.Maxima[key]), formatLimit(key, c.Value(key)))
		}
	}
	return nil
}

// Suspension says why and since when a project is suspended. Its containers then stay stopped, and its users are
// locked out.
type Suspension struct {
	Since  time.Time `json:"since"`
	Reason string    `json:"reason,omitempty"` // shown to the project's users
}

// Describe returns the sentence for an error about a suspended project.
func (s *Suspension) Describe(project string) string {
	return strings.TrimSuffix("project "+ProjectName(project)+" is suspended: "+s.Reason, ": ")
}
