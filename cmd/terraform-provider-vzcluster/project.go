package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

// quotaAttributes returns the attributes of a project that can change. Their keys are those of api.QuotaRequest.
func quotaAttributes() []attribute {
	return []attribute{
		define("containers", asCount, enforced, "the quota of containers (0: none)"),
		define("cpus", asCores, enforced, "the quota of CPU cores (0: none)"),
		define("ram", asSize, enforced, "the quota of memory and swap, such as 8G (0: none)"),
		define("disk", asSize, enforced, "the quota of disk space (0: none)"),
		define("addresses", asCount, enforced, "the quota of IP addresses (0: none)"),
		define("backups", asSize, enforced, "the quota of backups in each target (0: three times the disk quota)"),
		define("ports", asText, enforced, "the ports of the hosts that users may publish, such as 20000-20099"),
		define("nesting", asBool, enforced, "let the project's users enable the feature nesting"),
		define("storage", asText, enforced, "the default storage pool"),
	}
}

// limitsAttribute defines a map whose values are compared after a function such as setting.MergeMaxima has parsed them.
func limitsAttribute[M ~map[string]V, V comparable](
	key, help string, merge func(M, map[string]string) (M, error),
) attribute {
	a := define(key, asMap, optional, help)
	a.accepts = func(has, wanted []string) bool {
		o := object{"has": has, "wanted": wanted}
		was, errWas := merge(nil, o.pairs("has"))
		now, errNow := merge(nil, o.pairs("wanted"))
		return errWas == nil && errNow == nil && maps.Equal(was, now)
	}
	return a
}

func projectKind() kind {
	networks := define("networks", asMap, optional, "the granted networks, each with a quota of addresses or 0")
	networks.preset = []string{cluster.DefaultNetwork + "=0"}
	fresh := object{"networks": networks.preset}
	return kind{
		name: "project",
		attributes: append(quotaAttributes(), networks,
			define("id", asText, output, "the name"), fixed("name", asText, required, "the name"),
			define("firewall", asFirewall, optional, "the rules for every container, which its users cannot remove"),
			define("allowed_storage", asList, optional, "the storage pools in which new disks may be (default: all)"),
			limitsAttribute("storage_quotas", "the quota in each storage pool", setting.MergeStorageQuotas),
			limitsAttribute("defaults", "the limits of a new container that omits them", setting.MergeDefaults),
			limitsAttribute("maxima", "the highest limits of a container", setting.MergeMaxima)),
		check: func(o object) error {
			r, err := quotaRequest(fresh, o)
			_, errDefaults := setting.MergeDefaults(nil, r.Defaults)
			_, errMaxima := setting.MergeMaxima(nil, r.Maxima)
			_, errQuotas := setting.MergeStorageQuotas(nil, r.StorageQuotas)
			return errors.Join(err, errDefaults, errMaxima, errQuotas)
		},
		create: func(s step, o object) (object, error) {
			quotas, err := quotaRequest(fresh, o)
			if err != nil {
				return nil, err
			}
			p, err := s.cl.CreateProject(s, api.ProjectRequest{Name: o.text("name"), QuotaRequest: quotas})
			return projectObject(p), err
		},
		read: func(s step, o object) (object, error) {
			p, err := s.cl.Project(s, cmp.Or(o.text("id"), o.text("name")))
			if err != nil && api.CodeOf(err) == api.CodeNotFound {
				err = errGone
			}
			return projectObject(p), err
		},
		update: func(s step, o, changes object) error {
			p, err := s.cl.Project(s, o.text("id"))
			if err != nil {
				return err
			}
			quotas, err := quotaRequest(projectObject(p), changes)
			if err == nil {
				p, err = s.cl.SetProject(s, o.text("id"), quotas)
				s.warn("project "+o.text("id"), p.Notes...)
			}
			return err
		},
		remove: func(s step, o object) error { return s.cl.DeleteProject(s, o.text("id")) },

		creation: func(o object) (api.DryRunStep, error) { return projectStep(fresh, o, o) },
		change:   projectStep,
		removal:  func(o object) api.DryRunStep { return api.DryRunStep{RemoveProject: o.text("id")} },
	}
}

// projectStep describes a change of a project for a dry run, or its creation if has lacks an id.
func projectStep(has, o, changes object) (api.DryRunStep, error) {
	quotas, err := quotaRequest(has, changes)
	req := api.ProjectRequest{Name: o.text("name"), QuotaRequest: quotas}
	return api.DryRunStep{Project: &req, Update: has.has("id")}, err
}

// quotaRequest returns the request that makes the changes to a project that has the attributes has.
func quotaRequest(has, changes object) (r api.QuotaRequest, err error) {
	fields := setting.Patch{}
	for _, a := range quotaAttributes() {
		if changes.has(a.Key) {
			if err := fields.Parse(a.Setting, changes[a.Key]...); err != nil {
				return r, err
			}
		}
	}
	b, err := json.Marshal(fields)
	if err = cmp.Or(err, api.Decode(b, &r)); err != nil {
		return r, err
	}
	if changes.has("firewall") {
		r.Firewall = append([]string{}, changes["firewall"]...) // nil would keep the rules
	}
	if changes.has("allowed_storage") {
		r.AllowedStorage = append([]string{}, changes["allowed_storage"]...) // likewise
	}
	if changes.has("storage_quotas") {
		r.StorageQuotas = map[string]string{}
		for pool := range has.pairs("storage_quotas") {
			r.StorageQuotas[pool] = ""
		}
		maps.Copy(r.StorageQuotas, changes.pairs("storage_quotas"))
	}
	r.Defaults = replaceLimits(has, changes, "defaults")
	r.Maxima = replaceLimits(has, changes, "maxima")
	if !changes.has("networks") {
		return r, nil
	}
	r.RevokeNetworks = slices.Sorted(maps.Keys(has.pairs("networks"))) // the API grants after it revokes
	r.GrantNetworks = map[string]int64{}
	for network, quota := range changes.pairs("networks") {
		if r.GrantNetworks[network], err = strconv.ParseInt(quota, 10, 64); err != nil {
			return r, fmt.Errorf("invalid quota %q for network %s; use a number of addresses, or 0", quota, network)
		}
	}
	return r, nil
}

// replaceLimits returns the entries of a request that turn the current defaults or maxima into the changed ones.
func replaceLimits(has, changes object, key string) map[string]string {
	if !changes.has(key) {
		return nil
	}
	entries := map[string]string{}
	for limit := range has.pairs(key) {
		entries[limit] = ""
	}
	for limit, value := range changes.pairs(key) {
		entries[strings.ReplaceAll(limit, "-", "_")] = value
	}
	return entries
}

// defaultsIn returns the spec of a new container in a project for which the user has chosen nothing.
func defaultsIn(p api.Project) (cluster.Spec, error) {
	defaults, errDefaults := setting.MergeDefaults(nil, p.Defaults)
	maxima, errMaxima := setting.MergeMaxima(nil, p.Maxima)
	spec := setting.Defaults()
	spec.Limits = cluster.ProjectRules{Defaults: defaults, Maxima: maxima}.NewLimits(spec.Limits)
	return spec, errors.Join(errDefaults, errMaxima)
}

func projectObject(p api.Project) object {
	o := object{
		"id": {p.Name}, "name": {p.Name}, "containers": {fmt.Sprint(p.Containers)},
		"cpus": {strconv.FormatFloat(float64(p.MilliCPU)/1000, 'f', -1, 64)}, "ram": {setting.ExactSize(p.RAM)},
		"disk": {setting.ExactSize(p.Disk)}, "addresses": {fmt.Sprint(p.Addresses)},
		"backups": {setting.ExactSize(p.Backups)}, "ports": {string(p.Ports)},
		"nesting": {strconv.FormatBool(p.Nesting)}, "firewall": p.Firewall, "networks": nil,
		"storage": {p.Storage}, "allowed_storage": p.AllowedStorage,
	}
	texts := map[string]map[string]string{"defaults": p.Defaults, "maxima": p.Maxima, "storage_quotas": p.StorageQuotas}
	for key, limits := range texts {
		o[key] = nil
		for limit, value := range limits {
			o[key] = append(o[key], limit+"="+value)
		}
	}
	for _, grant := range p.Networks {
		o["networks"] = append(o["networks"], fmt.Sprint(grant.Network, "=", grant.Addresses))
	}
	return o
}
