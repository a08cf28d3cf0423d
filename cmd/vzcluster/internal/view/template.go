package view

import (
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func Templates(ts []api.Template) View {
	v := View{Header: []string{"NAME", "SIZE", "SYSTEMD", "HOSTS", "CREATED", "INIT", "DIGEST"}, WideColumns: 2}
	for _, t := range ts {
		v.Names = append(v.Names, cluster.Qualify(t.Project, t.Name))
		v.Rows = append(v.Rows, []string{t.Name, cluster.Bytes(t.Size), YesNo(t.Systemd), Dash(strings.Join(t.Hosts, ",")), Time(t.Created), strings.Join(t.Init, " "), t.Digest})
	}
	return v.WithProjects()
}

func Template(t api.Template) View {
	var prepared []string
	for _, p := range t.Prepared {
		prepared = append(prepared, strings.Join(wrap(p, MaxText-12), "\n  "))
	}
	return View{Names: []string{cluster.Qualify(t.Project, t.Name)}, Text: Record("name", t.Name, "project", cluster.StoredProject(t.Project), "digest", t.Digest, "size", cluster.Bytes(t.Size), "init", strings.Join(t.Init, " "),
		"systemd", YesNo(t.Systemd), "hosts", strings.Join(t.Hosts, ", "), "created", Time(t.Created), "prepared", strings.Join(prepared, "\n"))}
}
