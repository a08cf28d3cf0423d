package setting

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// UsualLimits returns the keys of the limits to which the patch gives their value in Defaults.
func (p Patch) UsualLimits() (keys []string) {
	usual := Defaults()
	for _, s := range In(cluster.Limits{}) {
		if p[s.Key] == s.Get(&usual) {
			keys = append(keys, s.Key)
		}
	}
	return keys
}

// FormatLimits returns the text form of a project's defaults or maxima, by key.
func FormatLimits(values cluster.Values) map[string]string {
	if len(values) == 0 {
		return nil
	}
	texts := map[string]string{}
	for key, value := range values {
		texts[key] = Find(key).Kind.format(value)[0]
	}
	return texts
}

// MergeDefaults returns a project's defaults with changes in the text form, by key or name. An empty text removes one.
// Errors match cluster.ErrInvalid.
func MergeDefaults(old cluster.Values, changes map[string]string) (cluster.Values, error) {
	values := cluster.Values{}
	limits := In(cluster.Limits{})
	maps.Copy(values, old)
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		s := Find(name)
		if !slices.Contains(limits, s) {
			return nil, cluster.Refuse(cluster.ErrInvalid, "%q is not a limit of a container; use one of %s", name,
				strings.Join(mapped(limits, (*Setting).Name), ", "))
		}
		delete(values, s.Key)
		if changes[name] == "" {
			continue
		}
		var err error
		if values[s.Key], err = s.Kind.parse([]string{changes[name]}); err != nil {
			return nil, cluster.Refuse(cluster.ErrInvalid, "%s: %v", name, err)
		}
	}
	if len(values) == 0 {
		return nil, nil
	}
	return values, nil
}

// MergeStorageQuotas returns quotas in bytes by storage pool, with some changes in the text form, such as "100G". An
// empty text or 0 removes a quota. It fails with ErrInvalid.
func MergeStorageQuotas(old map[string]int64, changes map[string]string) (map[string]int64, error) {
	quotas := map[string]int64{}
	maps.Copy(quotas, old)
	for _, pool := range slices.Sorted(maps.Keys(changes)) {
		bytes, err := cluster.ParseSize(cmp.Or(changes[pool], "0"))
		if err != nil {
			return nil, cluster.Refuse(cluster.ErrInvalid, "the quota in storage pool %s: %v", pool, err)
		}
		quotas[pool] = bytes
		if bytes == 0 {
			delete(quotas, pool)
		}
	}
	if len(quotas) == 0 {
		return nil, nil
	}
	return quotas, nil
}

// MergeMaxima is MergeDefaults for maxima. A value that means "no limit" also removes one.
func MergeMaxima(old cluster.Values, changes map[string]string) (cluster.Values, error) {
	values, err := MergeDefaults(old, changes)
	maps.DeleteFunc(values, func(key string, value any) bool {
		return Find(key).Ceiling.Required && value == Find(key).Get(&cluster.Spec{})
	})
	return values, err
}
