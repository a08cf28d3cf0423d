package vzctl

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

// TestTranscripts runs the scripts in testdata against a fake agent. They check that output and exit codes match what
// OpenVZ users expect.
func TestTranscripts(t *testing.T) {
	testscript.Run(t, testscript.Params{
		Dir: "testdata",
		Setup: func(e *testscript.Env) error {
			a := &fakeAgent{socket: filepath.Join(e.WorkDir, "agent.sock"), containers: map[int]*api.Container{}}
			l, err := net.Listen("unix", a.socket)
			if err != nil {
				return err
			}
			s := &http.Server{Handler: a.routes()}
			go func() { _ = s.Serve(l) }()
			e.Defer(func() { _ = s.Close() })
			e.Values["agent"] = a
			return nil
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"vzctl": toolCommand("vzctl"), "vzlist": toolCommand("vzlist"), "vzmigrate": toolCommand("vzmigrate"),
			"vznetstat": toolCommand("vznetstat"), "code": code,
			"vzsplit": toolCommand("vzsplit"), "vzcfgscale": toolCommand("vzcfgscale"),
			"vzcfgvalidate": toolCommand("vzcfgvalidate"),
			// refuses CODE makes the agent reject all changes with that code. Without a code, it accepts them again.
			"refuses": func(ts *testscript.TestScript, _ bool, args []string) {
				agentOf(ts).refuses = api.Code(strings.Join(args, ""))
			},
		},
	})
}

func agentOf(ts *testscript.TestScript) *fakeAgent { return ts.Value("agent").(*fakeAgent) }

// toolCommand returns the script command that runs a tool.
func toolCommand(name string) func(*testscript.TestScript, bool, []string) {
	return func(ts *testscript.TestScript, neg bool, args []string) {
		a := agentOf(ts)
		env := Env{
			Stdin: strings.NewReader(""), Stdout: ts.Stdout(), Stderr: ts.Stderr(), Version: "1",
			Hash:    func(password string) (string, error) { return fmt.Sprintf("$6$%d", len(password)), nil },
			Connect: func() (*client.Client, error) { return client.New("unix://"+a.socket, nil) },
			Import:  importConfig,
			WaitBooted: func(_ context.Context, _ *client.Client, ct string, _ time.Duration) error {
				fmt.Fprintf(ts.Stdout(), "%s boots\n", ct)
				if a.containers[101].Name == "slow" {
					return api.Errorf(api.CodeTimeout, "", "it is still starting")
				}
				return nil
			},
			Session: func(_ context.Context, _ *client.Client, ct string, x api.Exec) (int, error) {
				return a.session(ts.Stdout(), ct, x)
			},
		}
		a.code = Run(context.Background(), name, args, env)
		if neg != (a.code != 0) {
			ts.Fatalf("%s %s: exit code %d", name, strings.Join(args, " "), a.code)
		}
	}
}

// importConfig stands in for package importer, and imports only the settings.
func importConfig(
	ctx context.Context, cl *client.Client, source, config string, change func(*api.CreateRequest) error,
) (api.Container, error) {
	text, _ := os.ReadFile(cmp.Or(config, filepath.Join(source, "etc/vzdump/vps.conf")))
	read, err := ReadConfig(string(text))
	r := read.Request
	if err != nil {
		return api.Container{}, api.Errorf(api.CodeUsage, "", "%v", err)
	}
	if err := change(&r); err != nil {
		return api.Container{}, err
	}
	c, err := cl.Create(ctx, r)
	c.Notes = read.Ignored
	return c, err
}

// code compares the last exit code.
func code(ts *testscript.TestScript, _ bool, args []string) {
	if got := strconv.Itoa(agentOf(ts).code); got != args[0] {
		ts.Fatalf("exit code %s, want %s", got, args[0])
	}
}

// fakeAgent is a cluster of two hosts with one template.
type fakeAgent struct {
	socket string
	code   int // of the last command

	mu         sync.Mutex
	refuses    api.Code
	containers map[int]*api.Container
}

func (a *fakeAgent) routes() http.Handler {
	mux := http.NewServeMux()
	handle := func(route api.Route, answer func(r *http.Request) any) {
		mux.HandleFunc(string(route), func(w http.ResponseWriter, r *http.Request) {
			a.mu.Lock()
			defer a.mu.Unlock()
			v := answer(r)
			if e, bad := v.(*api.Error); bad {
				w.WriteHeader(e.Code.HTTP())
			}
			_ = json.NewEncoder(w).Encode(v)
		})
	}
	handle(api.RouteTemplates, func(*http.Request) any {
		return []api.Template{{Name: "debian-12"}, {Name: "busybox"}}
	})
	handle(api.RouteHosts, func(*http.Request) any {
		return []api.Host{
			{Name: "host1", Address: "10.0.0.1:7443", Capacity: cluster.Resources{RAM: 16 << 30, Disk: 80 << 30}},
			{
				Name: "host2", Address: "10.0.0.2:7443", Capacity: cluster.Resources{RAM: 9 << 30, Disk: 80 << 30},
				Reserve: cluster.Resources{RAM: 1 << 30},
			},
		}
	})
	handle(api.RouteStats, func(*http.Request) any {
		all := []api.Stats{}
		for _, c := range a.containers {
			if c.State == cluster.Running {
				all = append(all, api.Stats{
					ID: c.ID, Name: c.Name, PIDs: 23, RAM: 2 << 20,
					Traffic: cluster.Traffic{OutsideIn: 1500, OutsideInPackets: 3, LocalOut: 64, LocalOutPackets: 1},
				})
			}
		}
		return all
	})
	handle(api.RouteContainers, func(*http.Request) any {
		cs := []api.Container{}
		for _, c := range a.containers {
			cs = append(cs, *c)
		}
		slices.SortFunc(cs, func(x, y api.Container) int { return x.ID - y.ID })
		return cs
	})
	handle(api.RouteCreate, a.create)
	handle(api.RouteContainer, a.withContainer(func(c *api.Container, _ *http.Request) any { return c }))
	handle(api.RouteSet, a.withContainer(a.set))
	handle(api.RouteAction, a.withContainer(a.act))
	handle(api.RouteCustomize, a.withContainer(a.customize))
	handle(api.RouteSnapshotCreate, a.withContainer(func(c *api.Container, r *http.Request) any {
		var q api.SnapshotRequest
		_ = json.NewDecoder(r.Body).Decode(&q)
		c.Snapshots = append(c.Snapshots,
			api.Snapshot{
				Name: q.Name, Text: q.Text, Memory: q.Memory, Created: time.Date(2026, 1, 2, 3, 4, 5, 0, time.Local),
			})
		return c
	}))
	handle(api.RouteSnapshotSwitch, a.withContainer(func(c *api.Container, _ *http.Request) any { return c }))
	handle(api.RouteSnapshotDelete, a.withContainer(func(c *api.Container, r *http.Request) any {
		c.Snapshots = slices.DeleteFunc(c.Snapshots, func(s api.Snapshot) bool { return s.Name == r.PathValue("name") })
		return c
	}))
	handle(api.RouteMigrate, a.withContainer(a.migrate))
	handle(api.RouteMount, a.withContainer(func(c *api.Container, r *http.Request) any {
		var q api.MountRequest
		_ = json.NewDecoder(r.Body).Decode(&q)
		return api.MountReply{Host: c.Host, Path: "/vz/root" + q.Snapshot}
	}))
	handle(api.RouteUnmount, a.withContainer(func(c *api.Container, _ *http.Request) any {
		if c.Name == "stubborn" {
			return api.Errorf(api.CodeFailed, "", "it is in use")
		}
		return struct{}{}
	}))
	return mux
}

func (a *fakeAgent) withContainer(do func(c *api.Container, r *http.Request) any) func(r *http.Request) any {
	return func(r *http.Request) any {
		word := r.PathValue("ct")
		for _, c := range a.containers {
			if c.Name == word || strconv.Itoa(c.ID) == word {
				if a.refuses != "" && r.Method != http.MethodGet {
					return api.Errorf(a.refuses, "", "%s of %s", a.refuses, c.Name)
				}
				return do(c, r)
			}
		}
		return api.Errorf(api.CodeNotFound, "", "there is no container %s", word)
	}
}

func (a *fakeAgent) create(r *http.Request) any {
	var q api.CreateRequest
	_ = json.NewDecoder(r.Body).Decode(&q)
	if q.Limits.RAM > 1<<40 {
		return api.Errorf(api.CodeNoFit, "", "no host can take it: memory: needs %s", cluster.Bytes(q.Limits.RAM))
	}
	if strings.HasPrefix(q.IP(), "192.") {
		return api.Errorf(api.CodeUsage, "", "%s is not among the containers' addresses", q.IP())
	}
	if q.Name == "" {
		q.Name = fmt.Sprintf("ct%d", q.ID)
	}
	if q.Hostname == "" {
		q.Hostname = q.Name
	}
	c := &api.Container{
		ID: q.ID, Spec: cluster.Spec{
			Name: q.Name, Hostname: q.Hostname, Template: q.Template, Limits: q.Limits,
			OnBoot: q.OnBoot,
		}, Status: cluster.Status{Host: "host1", State: cluster.Stopped, Placement: "host1 has the most capacity"},
	}
	if q.IP() != "none" {
		c.Addresses = []string{q.IP() + "/24"}
	}
	a.containers[q.ID] = c
	return c
}

func (a *fakeAgent) set(c *api.Container, r *http.Request) any {
	var q api.SetRequest
	_ = json.NewDecoder(r.Body).Decode(&q)
	patch := setting.Patch(q)
	for _, ip := range setting.Get[[]string](patch, "ip_add") {
		if strings.HasPrefix(ip, "192.") {
			return api.Errorf(api.CodeUsage, "", "%s is not among the containers' addresses", ip)
		}
	}
	if slices.Contains(setting.Get[[]string](patch, "nameserver"), "ns") {
		return api.Errorf(api.CodeUsage, "", "%q is no address of a name server", "ns")
	}
	for _, n := range setting.Get[[]cluster.NIC](patch, "nic") {
		if n.Network == "none-such" {
			return api.Errorf(api.CodeNotFound, "", "there is no network %q", n.Network)
		}
	}
	for _, o := range a.containers {
		if o.Name == q["name"] {
			return api.Errorf(api.CodeConflict, "", "the name %s is that of %s", o.Name, o.Ref())
		}
	}
	c.Spec, _ = patch.Apply(c.Spec)
	c.NICs = slices.DeleteFunc(c.NICs,
		func(n cluster.NIC) bool { return slices.Contains(setting.Get[[]string](patch, "nic_del"), n.Name) })
	now := *c
	if q["feature"] != nil {
		now.Notes = []string{"the change of features needs a restart"}
	}
	return now
}

// customize accepts only hashed passwords for root.
func (a *fakeAgent) customize(_ *api.Container, r *http.Request) any {
	var q api.CustomizeRequest
	_ = json.NewDecoder(r.Body).Decode(&q)
	for user, hash := range q.Passwords {
		if user != "root" || !strings.HasPrefix(hash, "$6$") {
			return api.Errorf(api.CodeFailed, "", "there is no user %q in the container", user)
		}
	}
	return struct{}{}
}

func (a *fakeAgent) act(c *api.Container, r *http.Request) any {
	switch r.PathValue("action") {
	case "suspend":
		c.State = cluster.Suspended
	case "start", "resume":
		c.State = cluster.Running
	case "stop":
		if c.Name == "stubborn" {
			return api.Errorf(api.CodeTimeout, "", "it is still stopping")
		}
		c.State = cluster.Stopped
	case "destroy":
		delete(a.containers, c.ID)
	}
	return c
}

func (a *fakeAgent) migrate(c *api.Container, r *http.Request) any {
	var q api.MigrateRequest
	_ = json.NewDecoder(r.Body).Decode(&q)
	if q.CheckOnly {
		return api.PreflightResult{
			Blockers: []api.Blocker{{Process: "fuse (12)", What: "a FUSE mount", Remedy: "unmount /mnt"}},
		}
	}
	op := api.Operation{Operation: cluster.Operation{
		ID: "m-1", Status: cluster.OpDone, From: c.Host,
		Migration: cluster.Migration{To: q.To, Mode: q.Mode, Result: &cluster.MoveResult{
			DowntimeMS: 420, Phases: []cluster.Phase{{Name: "dump", MS: 100}},
		}},
	}}
	if c.Name == "fuse" && q.Mode == cluster.ModeLive {
		op.Status, op.Refused, op.Error = cluster.OpAborted, true, "process fuse (12) has a FUSE mount"
		return op
	}
	c.Host = q.To
	return op
}

// session fakes a command. It prints the last argument, and returns N if that ends in `exit N`.
func (a *fakeAgent) session(stdout io.Writer, ct string, x api.Exec) (int, error) {
	last := x.Args[len(x.Args)-1]
	fmt.Fprintf(stdout, "%s> %s\n", ct, last)
	if _, n, ok := strings.Cut(last, "exit "); ok {
		return strconv.Atoi(strings.TrimSpace(n))
	}
	return 0, nil
}
