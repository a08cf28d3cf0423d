package server_test

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

// hostingCase is a cluster with the projects acme and rival, which users reach through a follower.
type hostingCase struct {
	admin, operator, customer *agenttest.User
	leader                    *agenttest.Host
}

func newHostingCase(t *testing.T) hostingCase {
	l, _ := agenttest.NewCluster(t, 2)
	h, follower := l.Leader(), l.Followers()[0]
	ports := cluster.HostPorts("2000-9000")
	for _, name := range []string{"acme", "rival"} {
		_, err := h.CreateProject(t.Context(),
			api.ProjectRequest{Name: name, QuotaRequest: api.QuotaRequest{Ports: &ports}})
		agenttest.Must(t, err)
	}
	return hostingCase{
		follower.As(h.NewUser("boss", cluster.RoleAdmin, "")), follower.As(h.NewUser("olga", cluster.RoleOperator, "")),
		follower.As(h.NewUser("ann", cluster.RoleAdmin, "acme")), h,
	}
}

// small returns the body of a request for a container, with more JSON fields.
func small(name, more string) string {
	return `{"name":"` + name + `","template":"tiny","ram":"16M","cpus":0.1,"disk":"128M"` +
		strings.TrimSuffix(","+more, ",") + `}`
}

func createIn(u *agenttest.User, project, name, more string) (c api.Container) {
	u.T.Helper()
	agenttest.Must(u.T,
		json.Unmarshal([]byte(u.Want(http.StatusOK, api.RouteCreate+api.Route("?project="+project), small(name, more))),
			&c))
	return c
}

func TestUsersCannotReachTheHost(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	hc.admin.Want(http.StatusOK, api.RouteVolumeCreate+"?project=acme", `{"name":"hostdir","source":"/srv/x"}`)
	web := createIn(hc.customer, "acme", "web", `"publish":["8080:80"]`)
	set := api.RouteSet.With(web.ID)
	refuse := func(u *agenttest.User, setting string) {
		u.Want(http.StatusForbidden, api.RouteCreate+"?project=acme", small("bad", setting))
		u.Want(http.StatusForbidden, api.RouteCreateMany+"?project=acme",
			`{"containers":[`+small("good", "")+","+small("bad", setting)+`]}`)
		u.Want(http.StatusForbidden, set, "{"+setting+"}")
	}
	for _, setting := range []string{
		`"bind":["/etc:/mnt:shared"]`, `"volume":["hostdir:/mnt"]`, `"feature":["/dev/sda"]`,
	} {
		refuse(hc.customer, setting)
		refuse(hc.operator, setting)
	}
	for _, setting := range []string{
		`"feature":["nesting"]`, `"pin":"host1"`, `"cpu_mask":"0"`, `"numa":"0"`, `"constraint":["zone=a"]`,
		`"group":"db"`, `"priority":5`,
		`"guarantee":"8M"`, `"cpus":0`, `"disk":0`, `"pids":0`, `"pids":4000000`, `"cpuunits":9000`, `"io_weight":900`,
		`"bootorder":9`,
		`"ha":true`, `"publish":["443:443"]`, `"publish":["9100:1"]`,
	} {
		refuse(hc.customer, setting)
	}
	hc.customer.Want(http.StatusForbidden, api.RouteCreate, small("bad", `"host":"host1"`))
	hc.customer.Want(http.StatusForbidden, api.RouteCreate, small("bad", `"id":500`))
	hc.customer.Want(http.StatusForbidden, api.RouteVolumeCreate, `{"name":"v"}`)
	hc.admin.Want(http.StatusBadRequest, api.RouteVolumeCreate, `{"name":"v","source":"v.0123456789ab"}`)
	hc.admin.Want(http.StatusBadRequest, api.RouteVolumeCreate, `{"name":"v","created":"2020-01-01T00:00:00Z"}`)
	hc.operator.Want(http.StatusForbidden, api.RouteConsolidate, `{"park":true}`)
	hc.operator.Want(http.StatusForbidden, api.RouteHostState.With("host2"), `{"state":"parked"}`)
	hc.customer.Want(http.StatusOK, api.RouteVolumeCreate, `{"name":"data","size":134217728}`)
	hc.customer.Want(http.StatusOK, set, `{"ram":"32M","volume":["data:/data"]}`)

	// An operator's settings survive the customer's changes, but not as a clone.
	hc.operator.Want(http.StatusOK, set, `{"priority":5,"net_out":"10mbit"}`)
	hc.customer.Want(http.StatusOK, set, `{"priority":5,"description":"mine","disabled":false}`)
	for _, change := range []string{`{"priority":0}`, `{"net_out":0}`, `{"net_out":"20mbit"}`, `{"disabled":true}`} {
		hc.customer.Want(http.StatusForbidden, set, change)
	}
	hc.customer.Want(http.StatusForbidden, api.RouteClone.With(web.ID), `{"name":"copy"}`)

	// The customer can read a disabled container, but not change it.
	locked := createIn(hc.admin, "acme", "locked", `"disabled":true`)
	for _, route := range []api.Route{
		api.RouteSet, api.RouteDestroy, api.RouteAction, api.RouteExec, api.RouteFilesPut, api.RouteCustomize,
		api.RouteClone, api.RouteReinstall,
		api.RouteSnapshotCreate, api.RouteSnapshotSwitch, api.RouteSnapshotDelete,
	} {
		route = api.Route(placeholder.ReplaceAllString(string(route.With(locked.ID)), "start"))
		if text := hc.customer.Want(http.StatusForbidden, route, "{}"); !strings.Contains(text, "is disabled") {
			t.Errorf("%s: %s", route, text)
		}
	}
	hc.customer.Want(http.StatusOK, api.RouteContainer.With(locked.ID), "")
	hc.customer.Want(http.StatusOK, api.RouteCA, "")
	hc.customer.Want(http.StatusForbidden, api.RouteTemplateDelete.With("tiny"), "")
	hc.customer.Want(http.StatusForbidden, api.RouteTemplateDelete.With("default/tiny"), "")

	bound := createIn(hc.admin, "acme", "bound", `"bind":["/srv/secret:/mnt:shared"],"state":"running"`)
	for _, u := range []*agenttest.User{hc.customer, hc.operator} {
		u.Want(http.StatusForbidden, api.RouteVolumeCreate, `{"name":"etc","source":"/etc"}`)
		u.Want(http.StatusForbidden, api.RouteSet.With(bound.ID), `{"unbind":["/mnt"]}`)
		for _, route := range []api.Route{
			api.RouteExec, api.RouteFiles, api.RouteFilesPut, api.RouteCustomize, api.RouteClone, api.RouteReinstall,
			api.RouteSnapshotSwitch, api.RouteChanges, api.RouteCapture,
		} {
			u.Want(http.StatusForbidden,
				api.Route(placeholder.ReplaceAllString(string(route.With(bound.ID)), "x")), "{}")
		}
	}
	for _, route := range []api.Route{api.RouteContainers, api.RouteVolumes} {
		if text := hc.customer.Want(http.StatusOK, route, ""); strings.Contains(text, "/srv") {
			t.Errorf("%s shows a path of a host: %s", route, text)
		}
	}
}

func TestProjectUsersSeeNothingElse(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	other := createIn(hc.admin, "rival", "secret", `"publish":["8080:80"],"state":"running"`)
	hc.admin.Want(http.StatusOK, api.RouteVolumeCreate+"?project=rival", `{"name":"secret"}`)
	hc.admin.Want(http.StatusOK, api.RouteTemplatePut.With("secret")+"?project=rival", "another root")
	hc.admin.Want(http.StatusOK, api.RouteSnapshotCreate.With(other.ID), `{"name":"secret"}`)
	hc.admin.Want(http.StatusOK, api.RouteAction.With(createIn(hc.admin, "rival", "secret2", "").ID, "destroy"), "{}")
	operation := hc.leader.Node().Store.State().Operations()[0].ID
	createIn(hc.customer, "acme", "web", "")
	clean := func(what any, text string) {
		t.Helper()
		for _, word := range []string{"secret", "rival", "container 101", operation, "7443"} {
			if strings.Contains(text, word) {
				t.Errorf("%v reveals %q: %s", what, word, text)
			}
		}
	}
	routes := slices.DeleteFunc(api.Routes(), func(info api.RouteInfo) bool {
		_, least := info.Access.LeastRoles()
		return least == "" || info.Route == api.RouteEventStream
	})
	for _, info := range routes { // first, because the timeline repeats the names that the customer tries
		if route := info.Route; !strings.Contains(string(route), "{") && route.Method() == http.MethodGet {
			clean(route, hc.customer.Want(http.StatusOK, route, ""))
		}
	}
	for _, info := range routes {
		if route := info.Route; strings.Contains(string(route), "{") {
			// Another project's object and one that does not exist must give the same response.
			for real, missing := range map[string]string{
				"101": "999", "secret": "absent", "rival/secret": "nobody/absent", operation: "000000000000",
			} {
				if route == api.RouteTemplatePut && !strings.Contains(real, "/") {
					continue // creates the project's own template
				}
				try := func(ref string) (int, string) {
					status, text := hc.customer.Call(
						api.Route(placeholder.ReplaceAllString(string(route.With(ref)), "stop")), "{}",
					)
					project, _, _ := strings.Cut(ref, "/")
					return status, strings.NewReplacer(ref, "REF", project, "REF").Replace(text)
				}
				status, text := try(real)
				if wantStatus, wantText := try(missing); status < 400 || status != wantStatus || text != wantText {
					t.Errorf("%s on %s: got %d %s, but %d %s for %s", route, real, status, text, wantStatus, wantText,
						missing)
				}
			}
		}
	}
	address, _, _ := strings.Cut(other.Addresses[0], "/")
	for setting, status := range map[string]int{
		`"publish":["8080:80"]`: http.StatusConflict, `"ip":"` + address + `"`: http.StatusConflict,
	} {
		clean(setting, hc.customer.Want(status, api.RouteCreate, small("new", setting)))
		clean(setting, hc.customer.Want(status, api.RouteSet.With("web"), "{"+setting+"}"))
	}
	for _, setting := range []string{
		`"volume":["secret:/mnt"]`, `"volume":[{"volume":"rival/secret","path":"/mnt"}]`, `"template":"secret"`,
		`"template":"rival/secret"`, `"project":"rival"`,
	} {
		hc.customer.Want(http.StatusNotFound, api.RouteCreate, small("new", setting))
	}
	if _, text := hc.customer.Call(api.RouteCreate, small("big", `"ram":"900G"`)); strings.Contains(text, "host") {
		t.Errorf("a lack of capacity describes the hosts: %s", text)
	}
}

func TestOnlyAdministratorsRelaxTheSourceFilter(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	const granted = `"allow_source":["10.8.0.0/24"],"filter_off":["eth0"]`
	plain, router := createIn(hc.customer, "acme", "plain", `"state":"running"`),
		createIn(hc.admin, "acme", "router", granted)
	for _, u := range []*agenttest.User{hc.customer, hc.operator} {
		for _, setting := range []string{`"allow_source":["10.9.0.0/24"]`, `"filter_off":["eth0"]`} {
			u.Want(http.StatusForbidden, api.RouteCreate+"?project=acme", small("bad", setting))
			u.Want(http.StatusForbidden, api.RouteCreateMany+"?project=acme",
				`{"containers":[`+small("bad", setting)+`]}`)
			u.Want(http.StatusForbidden, api.RouteSet.With(plain.ID), "{"+setting+"}")
		}
		u.Want(http.StatusForbidden, api.RouteSet.With(router.ID), `{"allow_source":["0.0.0.0/0"]}`)
		if text := u.Want(http.StatusOK, api.RouteSet.With(router.ID),
			"{"+granted+"}"); !strings.Contains(text, "10.8.") {
			t.Errorf("repeating the settings left %s", text)
		}
	}
	hc.customer.Want(http.StatusForbidden, api.RouteSet.With(plain.ID), `{"feature":["dhcp-server"]}`)
	if text := hc.customer.Want(http.StatusOK, api.RouteClone.With(router.ID),
		`{"name":"copy"}`); strings.Contains(text, "allow_source") || strings.Contains(text, "filter_off") {
		t.Errorf("the clone is %s", text)
	}

	hc.admin.Want(http.StatusOK, api.RouteSet.With(plain.ID), `{"allow_source":["10.8.0.0/24"]}`)
	if text := hc.customer.Want(http.StatusOK, api.RouteContainer.With(plain.ID)+"?dropped=1",
		""); !strings.Contains(text, `"--allow-source 10.8.0.0/24 --allow-source 192.0.2.7"`) {
		t.Errorf("the dropped frames have no remedy: %s", text)
	}
}

func TestProjectAllowsNesting(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	const nesting = `"feature":["nesting"]`
	hc.customer.Want(http.StatusForbidden, api.RouteProjectSet.With("acme"), `{"nesting":true}`)
	hc.admin.Want(http.StatusOK, api.RouteProjectSet.With("rival"), `{"nesting":true}`)
	hc.customer.Want(http.StatusForbidden, api.RouteCreate, small("web", nesting))

	hc.admin.Want(http.StatusOK, api.RouteProjectSet.With("acme"), `{"nesting":true}`)
	hc.admin.Want(http.StatusOK, api.RouteProjectSet.With("acme"), `{"containers":9}`)
	web := createIn(hc.customer, "acme", "web", nesting)
	set := api.RouteSet.With(web.ID)
	hc.customer.Want(http.StatusForbidden, set, `{"feature":["fuse"]}`)
	hc.customer.Want(http.StatusOK, set, `{"feature":["nesting=off"]}`)
	hc.customer.Want(http.StatusOK, set, "{"+nesting+"}")

	hc.admin.Want(http.StatusOK, api.RouteProjectSet.With("acme"), `{"nesting":false}`)
	hc.customer.Want(http.StatusOK, set, `{"description":"it keeps the feature",`+nesting+"}")
	hc.customer.Want(http.StatusForbidden, api.RouteClone.With(web.ID), `{"name":"copy"}`)

	for key, want := range map[string]string{"bind": "admin", "feature": "cluster", "volume": "project"} {
		if got := api.NewSetting(setting.Find(key)).Scope; string(got) != want {
			t.Errorf("the scope of %s is %s, want %s", key, got, want)
		}
	}
}
