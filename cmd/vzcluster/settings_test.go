package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// sample is a value of a setting that differs from its default.
type sample struct {
	words []string // as export writes them
	needs []string // flags of create, without which the value is invalid or has no effect
	// An edit turns the setting named of into the words in result.
	of     string
	result []string
}

func sampleOf(t *testing.T, s *setting.Setting) sample {
	of := func(word string, needs ...string) sample { return sample{words: []string{word}, needs: needs} }
	edit := func(word, key, needs string, result ...string) sample {
		return sample{[]string{word}, []string{needs}, key, result}
	}
	const command, group, ha = "--command=/serve", "--group=web", "--ha"
	if special, ok := map[string]sample{
		"template": of("other"), "network": of("inner"), "name": of("renamed"), "hostname": of("www.example.org"),
		"storage":     of("fast"),
		"description": of(`# it's: "the" site`), "labels": {words: []string{"tier=front", "zone=1.10"}},
		"cpu_count": of("2"), "cpu_mask": of("0-1,3"), "numa": of("0"), "io_weight": of("50"),
		"ip": of("10.77.200.4"), "mac": of("bc:24:11:00:00:01"),
		"nic":          of("eth1,network=default,mac=bc:24:11:00:00:02,ip=10.77.200.5"),
		"publish":      {words: []string{"8080:80", "5353:53/udp"}},
		"firewall":     {words: []string{"allow tcp/80", "deny else"}},
		"allow_source": {words: []string{"10.8.0.0/24", "fd00::7"}}, "filter_off": of("eth0"),
		"nameserver": of("10.0.0.53"), "searchdomain": of("example.org"),
		"bind": of("/srv/site:/srv:ro:shared"), "volume": of("data:/data"), "feature": {words: []string{"fuse", "tun"}},
		"env": {words: []string{"A= x,y=z ", "EMPTY="}}, "entrypoint": {words: []string{"sh", "-c"}},
		"command": {words: []string{"/serve", " a, b ", "", "80"}}, "user": of("app:mail", command),
		"workdir": of("/srv", command), "stop_signal": of("SIGQUIT", command),
		"onboot": of("no"), "restart": of("always"), "bootorder": of("-3"), "priority": of("7"),
		"constraint": of("!ssd"), "affinity": of("zone=a,b:-50"), "group": of("web"),
		"max_per_host": of("2", group), "max_per_zone": of("3", group), "policy": of("pack"), "preempt": of("never"),
		"pin": of("host1", "--host=host1"), "window": of("sat,sun 22:00-04:00"),
		"rpo": of("1.5s", ha), "max_lag": of("1m30s", ha),
		"expires": of("2100-01-31T17:00:00Z"), "sleep_after": of("10m30s"), "wake_every": of("1h30m15s"),
		"wake_on": {words: []string{"tcp/443", "udp/5000-5010"}},

		"ip_add":    edit("10.77.200.5", "ip", "--ip=10.77.200.4", "10.77.200.4,10.77.200.5"),
		"ip_del":    edit("10.77.200.5", "ip", "--ip=10.77.200.4,10.77.200.5", "10.77.200.4"),
		"nic_del":   edit("eth1", "nic", "--nic=eth1"),
		"unpublish": edit("8080", "publish", "--publish=8080:80"),
		"unbind":    edit("/data", "volume", "--volume=data:/data"),
		"unset_env": edit("A", "env", "--env=A=1"),
	}[s.Key]; ok {
		return special
	}
	word := map[string]string{
		"size": "96M", "rate": "12.5mbit", "cores": "0.25", "number": "2000", "boolean": "true", "duration": "20ms",
	}[s.Kind.Name]
	if word == "" {
		t.Fatalf("add a sample of %s", s.Key)
	}
	return of(word)
}

// settingTrial tries one setting on containers of a real cluster, one at a time.
type settingTrial struct {
	*testing.T
	*setting.Setting
	sample
	host *agenttest.Host
	cli  *clitest.Agent
}

func (s settingTrial) run(stdin string, args ...string) string {
	s.Helper()
	r := s.cli.RunWith(nil, stdin, args...)
	if r.Code != 0 {
		s.Fatalf("%q: %+v", args, r)
	}
	return r.Stdout
}

// create creates the container web with the flags that the sample needs, and further ones.
func (s settingTrial) create(more ...string) {
	s.Helper()
	s.run("", slices.Concat([]string{"create", "--name=web", "--template=tiny"}, s.needs, more)...)
}

func (s settingTrial) flags() []string {
	return view.Strings(s.words, func(word string) string { return "--" + s.Flag() + "=" + word })
}

// only returns the one container of the cluster.
func (s settingTrial) only() api.Container {
	s.Helper()
	all, err := s.host.Containers(s.Context())
	if err != nil || len(all) != 1 {
		s.Fatalf("the cluster has %d containers: %v", len(all), err)
	}
	return all[0]
}

// check compares the container with the sample, and destroys it.
func (s settingTrial) check(way string) {
	s.Helper()
	ct, row, want := s.only(), s.Setting, s.words
	if s.Edit {
		row, want = setting.Find(s.of), s.result
	}
	if got := row.Words(&ct.Spec); !slices.Equal(got, want) {
		s.Errorf("after %s, %s is %q, want %q", way, row.Key, got, want)
	}
	s.destroy()
}

func (s settingTrial) destroy() {
	s.Helper()
	s.run("", "destroy", "--yes", "--now", fmt.Sprint(s.only().ID))
	agenttest.Eventually(s.T, "the container is gone", func() error {
		if n := len(s.host.Cluster.Leader().Node().Store.State().Containers()); n > 0 {
			return fmt.Errorf("%d remain", n)
		}
		return nil
	})
}

// bodies returns the sample as a request in its text form, and in its JSON form.
func (s settingTrial) bodies() map[string]api.SetRequest {
	typed := setting.Patch{}
	agenttest.Must(s.T, flags.Parse(typed, s.Setting, s.words))
	var text any = s.words
	if !s.Kind.List {
		text = s.words[0]
	}
	return map[string]api.SetRequest{"text": {s.Key: text}, "JSON": api.SetRequest(typed)}
}

func (s settingTrial) post(fields api.SetRequest) {
	s.Helper()
	s.create()
	var body map[string]any // a response is a valid request
	raw, err := json.Marshal(s.only())
	agenttest.Must(s.T, cmp.Or(err, json.Unmarshal(raw, &body)))
	s.destroy()
	delete(body, "id")
	maps.Copy(body, fields)
	raw, err = json.Marshal(body)
	agenttest.Must(s.T, err)
	dial := func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", s.cli.Socket) }
	client := http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	resp, err := client.Post("http://agent/v1/containers", "application/json", bytes.NewReader(raw))
	agenttest.Must(s.T, err)
	defer resp.Body.Close()
	if answer, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusCreated {
		s.Fatalf("POST %s: %s", raw, answer)
	}
}

// TestEverySetting drives each row of the table through the flags, POST, PATCH, export and apply.
func TestEverySetting(t *testing.T) {
	if testing.Short() {
		t.Skip("it creates about 500 containers")
	}
	_, hosts := agenttest.NewCluster(t, 2)
	host, cli := hosts[0], newAgent(t, nil)
	cli.Socket = host.Agent.SocketPath()
	_, err := host.PutTemplate(t.Context(), "other", nil, strings.NewReader("another root"))
	agenttest.Must(t, err)
	for _, row := range setting.All() {
		t.Run(row.Key, func(t *testing.T) {
			s := settingTrial{t, row, sampleOf(t, row), host, cli}
			switch row.Key {
			case "network":
				s.run("", "network", "create", "inner", "--overlay", "--pool", "10.99.0.0/24")
			case "storage":
				agenttest.Must(t, os.Mkdir(host.Path("ssd"), 0o700))
				s.run("", "storage", "create", "fast", "--dir", "/ssd")
			case "volume":
				s.run("", "volume", "create", "data", "--size", "64M")
			}
			if slices.Contains(flags.CreateSettings(), row) {
				s.create(s.flags()...)
				s.check("create")
			}
			for form, body := range s.bodies() {
				if row.ForCreate() {
					s.post(body)
					s.check("POST of the " + form + " form")
				}
				if row.ForSet() {
					s.create()
					_, err := host.Set(t.Context(), "web", body)
					agenttest.Must(t, err)
					s.check("PATCH of the " + form + " form")
				}
			}
			if row.ForSet() {
				s.create()
				s.run("", append([]string{"set", "web"}, s.flags()...)...)
			} else {
				s.create(s.flags()...)
			}
			manifest := s.run("", "export", "--all")
			s.run(manifest, "diff", "-f", "-")
			s.check("set")

			s.run(manifest, "apply", "-f", "-")
			s.check("apply of a new container")
			if row.ForSet() && row.Key != "name" { // apply finds a container by its name
				if s.Edit && s.result == nil {
					manifest += s.of + ": []\n"
				}
				s.create()
				s.run(manifest, "apply", "-f", "-")
				s.check("apply of a change")
			}
		})
	}
}
