package view

import (
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func Templates(ts []api.Template) View {
	v := View{
		Header: []string{"NAME", "SIZE", "SYSTEMD", "HOSTS", "CREATED", "INIT", "DIGEST"}, WideColumns: 2,
		Optional: []string{"SYSTEMD", "CREATED"},
	}
	for _, t := range ts {
		v.Names = append(v.Names, cluster.Qualify(t.Project, t.Name))
		v.Rows = append(v.Rows,
			[]string{
				t.Name, cluster.Bytes(t.Size), YesNo(t.Systemd), Dash(strings.Join(t.Hosts, ",")), Time(t.Created),
				strings.Join(t.Init, " "), t.Digest,
			})
	}
	return v.WithProjects()
}

func Template(t api.Template) View {
	return View{Names: []string{cluster.Qualify(t.Project, t.Name)}, Fields: append([]string{
		"name", t.Name, "project", cluster.StoredProject(t.Project), "digest", t.Digest, "size", cluster.Bytes(t.Size),
		"init", strings.Join(t.Init, " "), "systemd", YesNo(t.Systemd), "cloud-init", YesNo(t.CloudInit), "hosts",
		strings.Join(t.Hosts, ", "), "created", Time(t.Created),
		"prepared", strings.Join(Strings(t.Prepared, func(step string) string { return "- " + step }), "\n"),
	}, applicationPairs(t.Image)...)}
}
