package timeline

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

// wording returns what an administrator reads about a successful request. Each placeholder of the route is 101.
func wording(t *testing.T, route api.Route, body string) string {
	s := newReplica(t).State()
	r := httptest.NewRequestWithContext(rpc.WithCaller(t.Context(), rpc.Caller{User: "ann"}), route.Method(),
		route.Path(), nil)
	for _, name := range []string{"ct", "host", "name", "id", "when"} {
		r.SetPathValue(name, "101")
	}
	r.SetPathValue("action", "stop")
	info := api.Routes()[slices.IndexFunc(api.Routes(), func(i api.RouteInfo) bool { return i.Route == route })]
	q := newRequest(info, r, s)
	q.body = []byte(body)
	q.status = http.StatusOK
	e, _ := q.event(s)
	seen, _ := view(&e, rpc.Caller{})
	return strings.TrimPrefix(seen.Text(), "ann asked to ")
}

func TestRequestsAreSentences(t *testing.T) {
	for _, c := range []struct {
		route      api.Route
		body, want string
	}{
		{api.RouteSet, `{"disk": 1073741824, "ha": false}`, "web: set disk to 1G and set high availability to off"},
		{api.RouteSet, `{"delta": {"ram": -1048576}, "publish": ["80:80"]}`, "memory by -1M and publish port 80:80"},
		{api.RouteSet, `{"read-rate": "1M", "rpo": "5s"}`, "set read rate to 1M/s and set rpo to 5s"},
		{api.RouteSet, `{"env": {"A": "SECRET"}, "command": [1]}`, "change command and change environment variables"},
		{api.RouteSet, `{"nic": [{"name": "eth1", "network": "inner"}]}`, "interface eth1,network=inner,ip=auto"},
		{api.RouteVolumeCreate, `{"name": "data", "size": 1610612736}`, "create volume data with size 1536M"},
		{api.RouteSnapshotSwitch, `{"discard_memory": true}`, "snapshot 101 of container web with discard memory"},
		{api.RouteMigrate, `{"to": "h", "max_downtime_ms": 1500}`, "web with max downtime 1.5s and target host h"},
		{api.RouteHostSet, `{"reserve": {"milli_cpu": 500, "network": 1000000}}`, "(CPUs 0.5, network 1 Mbit/s)"},
		{api.RouteHostSet, `{"power": {"password": "SECRET"}}`, "change the settings of host 101: change power"},
		{api.RouteOperationStop, `{"now": true}`, "stop operation 101 with immediate effect"},
		{api.RouteOrphanRemove, "", "delete orphan 101 of host 101"},
	} {
		if got := wording(t, c.route, c.body); !strings.HasSuffix(got, c.want) {
			t.Errorf("%s: %q does not end with %q", c.body, got, c.want)
		}
	}
}

// TestAllNumbersHaveUnits sets each number of each route, and each setting that is a size or a rate.
func TestAllNumbersHaveUnits(t *testing.T) {
	const number = "3145728000"
	counts := regexp.MustCompile(`\b(id|level|count|containers|addresses|max|parallel|watts|vlan|vni|mtu|` +
		`moves per host|last|hourly|daily|weekly|monthly|yearly)( to)? ` + number + `|(` + number + `%)`)
	check := func(route api.Route, body string) {
		got := counts.ReplaceAllString(wording(t, route, body), "")
		if strings.ContainsAny(got, "=_{") || strings.Contains(got, number) {
			t.Errorf("%s with %s: %s", route, body, got)
		}
	}
	for _, route := range api.Routes() {
		check(route.Route, "")
		for _, body := range numbersOf(route.Request, number) {
			check(route.Route, body)
		}
	}
	for _, s := range setting.All() {
		for _, junk := range []string{`{}`, `[{}]`, `[null]`, `[]`, `-1`, `""`, `{"days": [""], "rules": [{}]}`} {
			wording(t, api.RouteSet, `{"`+s.Key+`": `+junk+`}`) // it must not panic
		}
		if slices.Contains([]string{"size", "rate"}, s.Kind.Name) {
			check(api.RouteCreate, `{"`+s.Key+`": `+number+`}`)
		}
	}
}

// numbersOf returns one JSON object for each integer field of a struct, also of a nested one.
func numbersOf(request any, number string) (bodies []string) {
	t := reflect.TypeOf(request)
	if t == nil || t.Kind() != reflect.Struct || t == reflect.TypeFor[api.CreateRequest]() {
		return nil
	}
	for _, f := range reflect.VisibleFields(t) {
		key, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		zero := reflect.Zero(f.Type)
		if f.Type.Kind() == reflect.Pointer {
			zero = reflect.Zero(f.Type.Elem())
		}
		values := numbersOf(zero.Interface(), number)
		if raw, _ := json.Marshal(zero.Interface()); string(raw) == "0" && key != "cpus" {
			values = []string{number}
		}
		for _, value := range values {
			if key != "" && key != "-" {
				bodies = append(bodies, `{"`+key+`": `+value+`}`)
			}
		}
	}
	return bodies
}

func TestStoredEventsGetASubject(t *testing.T) {
	for want, e := range map[string]cluster.TimelineEvent{
		"web started":                             {Name: "web", Message: "started"},
		"web hit its limit":                       {Name: "web", Message: "it hit its limit"},
		"web's disk was full":                     {Name: "web", Message: "its disk was full"},
		"in web, a process was ended":             {Name: "web", Message: "a process was ended"},
		"the restore of snapshot s of web failed": {Name: "web", Message: "switch s failed", Type: "task.failed"},
		"host1 booted":                            {Host: "host1", Message: "host1 booted"},
		"a user outside the project asked to stop a container: web": {
			User: "boss", Name: "web", Message: "stop a container: web", Outcome: api.OutcomeOK,
		},
	} {
		if got, _ := view(&e, rpc.Caller{Confined: true}); got.Text() != want {
			t.Errorf("got %q, want %q", got.Text(), want)
		}
	}
}
