package setting

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// Patch changes some settings of a container, by key. Omitted settings stay as they are. A value has the type of its
// setting's kind. A patch that is only sent to the API may also hold the text form, such as "512M".
//
// A list or map whose setting has Remove is added to the current one, and any other value replaces the current one.
type Patch map[string]any

// DeltaKey holds the Deltas in a Patch.
const DeltaKey = "delta"

// Deltas holds the bytes to add to sizes, or to subtract if negative, by key. The leader adds them to the values that
// it has, so concurrent requests all count.
type Deltas map[string]int64

// Get returns the value of a key, or zero if the patch has none of that type.
func Get[T any](p Patch, key string) T {
	v, _ := p[key].(T)
	return v
}

// Parse sets a setting from its text form, as in a flag or a manifest. A size with a sign becomes a delta.
func (p Patch) Parse(s *Setting, words ...string) error {
	if text := strings.Join(words, ","); s.Kind.add != nil && IsDelta(text) {
		_, delta, err := ParseSizeChange(text, s.Kind.bytes)
		if delta != 0 {
			deltas := Deltas{s.Key: delta}
			maps.Copy(deltas, Get[Deltas](p, DeltaKey))
			p[DeltaKey] = deltas
		}
		return err
	}
	v, err := s.Kind.parse(words)
	if err == nil {
		p[s.Key] = v
	}
	return err
}

// Diff returns the settings of to that differ from those of from, each with its whole value.
func Diff(from, to *cluster.Spec) Patch {
	p := Patch{}
	for _, s := range All() {
		if v := s.Get(to); !reflect.DeepEqual(s.Get(from), v) {
			p[s.Key] = v
		}
	}
	return p
}

// Apply returns spec with the values and the additions of the patch. It skips the settings that are an Edit, which
// need the state. Errors match cluster.ErrInvalid. The result is not validated.
func (p Patch) Apply(spec cluster.Spec) (cluster.Spec, error) {
	values, err := p.Values(&spec)
	if err != nil {
		return spec, err
	}
	for _, s := range All() {
		if v, ok := p[s.Key]; ok && s.add != nil {
			s.add(&spec, v)
		}
	}
	return spec.With(values)
}

// Values returns the fields of old that the patch replaces, with deltas and high availability resolved. Errors match
// cluster.ErrInvalid.
func (p Patch) Values(old *cluster.Spec) (cluster.Values, error) {
	values := cluster.Values{}
	for key, v := range p {
		s := Find(key)
		if s == nil || s.Edit {
			continue
		}
		if s.add == nil && s.get == nil {
			values[key] = v
		}
	}
	deltas := Get[Deltas](p, DeltaKey)
	for _, key := range slices.Sorted(maps.Keys(deltas)) {
		s := Find(key)
		if s == nil || s.Kind.add == nil {
			return nil, cluster.Refuse(cluster.ErrInvalid, "%q cannot have a delta, because it is not a size", key)
		}
		var size *int64
		if v, ok := p[s.Key].(int64); ok {
			size = &v
		}
		if err := s.Kind.add(s.Name(), &size, s.Get(old).(int64), deltas[key]); err != nil {
			return nil, err
		} else if size != nil {
			values[s.Key] = *size
		}
	}
	if _, err := ParseFeatures(Get[[]string](p, "feature")); err != nil {
		return nil, cluster.Refuse(cluster.ErrInvalid, "%v", err)
	}
	next, err := old.With(values)
	changesHA := p["ha"] != nil || p["rpo"] != nil || p["max_lag"] != nil
	if err != nil || !changesHA {
		return values, err
	}
	return values, p.resolveHA(old, &next, values)
}

// resolveHA sets the RPO and the maximum lag in values, because the RPO also says whether high availability is on.
func (p Patch) resolveHA(old, next *cluster.Spec, values cluster.Values) error {
	staysOn := p["ha"] == nil && old.HighlyAvailable()
	on := Get[bool](p, "ha") || staysOn
	rpo := next.RPOMS
	lag := next.MaxLagMS
	if p["rpo"] == nil {
		rpo = cmp.Or(rpo, cluster.DefaultRPOMS)
	}
	switch {
	case !on && p["rpo"] != nil:
		return cluster.Refuse(cluster.ErrInvalid,
			"an RPO applies only to a highly available container; use --ha together with --rpo")
	case !on && p["max_lag"] != nil && lag != 0:
		return cluster.Refuse(cluster.ErrInvalid,
			"a maximum lag applies only to a highly available container; use --ha together with --max-lag")
	case !on:
		rpo = 0
		lag = 0
	case rpo.Duration() < cluster.MinRPO || rpo.Duration() > cluster.MaxRPO:
		return cluster.Refuse(cluster.ErrInvalid, "invalid RPO of %d ms; use a value from 1s to 24h", rpo)
	case lag < 0 || lag.Duration() > cluster.MaxLagLimit:
		return cluster.Refuse(cluster.ErrInvalid,
			"invalid maximum lag of %d ms; use a value from the RPO to one year", lag)
	case lag != 0 && lag < rpo:
		return cluster.Refuse(cluster.ErrInvalid,
			"the maximum lag of %s is below the RPO of %s; raise --max-lag, or use --max-lag 0 for six times the RPO",
			lag.Duration(), rpo.Duration())
	}

	values["rpo"] = rpo
	values["max_lag"] = lag
	for _, key := range []string{"rpo", "max_lag"} {
		if values[key] == old.Value(key) { // writing it back could undo a concurrent change
			delete(values, key)
		}
	}
	return nil
}
