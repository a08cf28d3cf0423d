package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strconv"

	"github.com/vzcluster/vzcluster/agent/api"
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
	}
}

func projectKind() kind {
	return kind{
		name: "project",
		attributes: append(quotaAttributes(),
			define("id", asText, output, "the name"), fixed("name", asText, required, "the name")),
		create: func(s step, o object) (object, error) {
			quotas, err := quotaRequest(o)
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
			quotas, err := quotaRequest(changes)
			if err == nil {
				_, err = s.cl.SetProject(s, o.text("id"), quotas)
			}
			return err
		},
		remove: func(s step, o object) error { return s.cl.DeleteProject(s, o.text("id")) },
	}
}

func quotaRequest(o object) (r api.QuotaRequest, err error) {
	fields := setting.Patch{}
	for _, a := range quotaAttributes() {
		if o.has(a.Key) {
			if err := fields.Parse(a.Setting, o[a.Key]...); err != nil {
				return r, err
			}
		}
	}
	b, err := json.Marshal(fields)
	if err != nil {
		return r, err
	}
	err = api.Decode(b, &r)
	return r, err
}

func projectObject(p api.Project) object {
	return object{
		"id": {p.Name}, "name": {p.Name}, "containers": {fmt.Sprint(p.Containers)},
		"cpus": {strconv.FormatFloat(float64(p.MilliCPU)/1000, 'f', -1, 64)}, "ram": {setting.ExactSize(p.RAM)},
		"disk": {setting.ExactSize(p.Disk)}, "addresses": {fmt.Sprint(p.Addresses)},
		"backups": {setting.ExactSize(p.Backups)}, "ports": {string(p.Ports)},
		"nesting": {strconv.FormatBool(p.Nesting)},
	}
}
