package container

import (
	"encoding/json"
	"errors"
	"net/http"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/coder/websocket"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestFailoverRefusesBeforeItAsks(t *testing.T) {
	f := newAgent(t, map[api.Route]any{api.RouteContainer: clitest.Web()})
	if r := f.Run("failover", "web"); r.Code == 0 || !strings.Contains(r.Stderr, "has no standby") {
		t.Errorf("exit code %d: %s", r.Code, r.Stderr)
	}
}

func TestCreate(t *testing.T) {
	f := newAgent(t, map[api.Route]any{
		api.RouteCreate: clitest.Web(), api.RouteTemplates: []api.Template{{Name: "only"}},
	})
	base := api.CreateRequest{Spec: cluster.Spec{
		Template: "only", Limits: cluster.Limits{
			RAM: 512 << 20, MilliCPU: 1000, CPUUnits: 1024, Disk: 2 << 30, PIDs: 4096,
		},
	}}
	for args, change := range map[string]func(*api.CreateRequest){
		"create":                      func(*api.CreateRequest) {},
		"create 105":                  func(r *api.CreateRequest) { r.ID = 105 },
		"create web":                  func(r *api.CreateRequest) { r.Name = "web" },
		"create 105 --name web":       func(r *api.CreateRequest) { r.ID, r.Name = 105, "web" },
		"create web --name web":       func(r *api.CreateRequest) { r.Name = "web" },
		"create 105 --ram 1G":         func(r *api.CreateRequest) { r.ID, r.Limits.RAM = 105, 1<<30 },
		"create --template debian-12": func(r *api.CreateRequest) { r.Template = "debian-12" },
		"create --swap 1G --cpus .5": func(r *api.CreateRequest) {
			r.Limits.Swap, r.Limits.MilliCPU = 1<<30, 500
		},
		"create --cpuunits 10 --disk 1.5T": func(r *api.CreateRequest) { r.Limits.CPUUnits, r.Limits.Disk = 10, 3<<39 },
		"create --ip none --host host3": func(r *api.CreateRequest) {
			r.Addresses, r.Host = []string{"none"}, "host3"
		},
		"create --label a=b,c --label d=": func(r *api.CreateRequest) { r.Labels = map[string]string{"a": "b,c"} },
		"create --hostname h --ip 10.77.0.99": func(r *api.CreateRequest) {
			r.Hostname, r.Addresses = "h", []string{"10.77.0.99"}
		},
		"create --cpu-mask 0-3 --numa 0 --pids 0": func(r *api.CreateRequest) {
			r.Limits.CPUMask, r.Limits.NUMANodes, r.Limits.PIDs = "0-3", "0", 0
		},
		"create --net-in 100mbit --net-out 1M/s --ram-soft 400M": func(r *api.CreateRequest) {
			r.Limits.NetIn, r.Limits.NetOut, r.Limits.SoftRAM = 100_000_000, 8<<20, 400<<20
		},
		"create --io-weight 300 --read-rate 10M --write-rate 5M " +
			"--read-iops 100 --write-iops 50": func(r *api.CreateRequest) {
			r.Limits.IOWeight, r.Limits.ReadRate, r.Limits.WriteRate, r.Limits.ReadIOPS, r.Limits.WriteIOPS =
				300, 10<<20, 5<<20, 100, 50
		},
		"create --publish 8080:80 --firewall none": func(r *api.CreateRequest) {
			r.Ports, r.Firewall = []cluster.PublishedPort{{Host: 8080, Container: 80, Proto: "tcp"}},
				&cluster.Firewall{}
		},
		"run web": func(r *api.CreateRequest) { r.Name, r.Start = "web", true },
	} {
		want := base
		change(&want)
		r := f.Run(strings.Fields(args)...)
		var got api.CreateRequest
		if err := json.Unmarshal([]byte(f.LastBody()), &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s sends\n  %+v, want\n  %+v (%v)", args, got, want, r)
		}
		if r.Code != 0 || !strings.HasPrefix(r.Stdout, "ID ") || r.Stderr != "web (101): host2 has the most room\n" {
			t.Errorf("%s: %+v", args, r)
		}
	}
}

func TestRunWaits(t *testing.T) {
	pending, starting, failed := clitest.Web(), clitest.Web(), clitest.Web()
	pending.State, starting.State, failed.State, failed.Detail =
		cluster.Pending, cluster.Starting, cluster.Failed, "no such init"
	f := newAgent(t, map[api.Route]any{
		api.RouteCreate: pending, api.RouteContainer: clitest.Sequence(pending, starting, clitest.Web()),
	})
	if r := f.Run("run", "web", "--template", "x"); r.Code != 0 || !strings.Contains(r.Stdout, "running") ||
		len(f.Requests) != 4 {
		t.Errorf("%+v after %v", r, f.Requests)
	}
	f = newAgent(t, map[api.Route]any{api.RouteCreate: pending, api.RouteContainer: clitest.Sequence(pending, failed)})
	if r := f.Run("run", "web", "--template", "x"); r.Code != 1 ||
		!strings.Contains(r.Stderr, "web (101) failed to start on host2: no such init; see 'vzcluster logs web'") {
		t.Errorf("failed: %+v", r)
	}
	f = newAgent(t, map[api.Route]any{api.RouteCreate: pending, api.RouteContainer: pending})
	if r := f.Run("run", "web", "--template", "x", "--timeout", "50ms"); r.Code != 6 ||
		!strings.Contains(r.Stderr, "web (101) is still pending after 50ms") {
		t.Errorf("too slow: %+v", r)
	}
}

func TestPlace(t *testing.T) {
	p := api.PlaceReply{Host: "host2", Why: "host2 has the most room", Hosts: []api.PlaceHost{
		{Host: "host1", Reason: "is cordoned", Free: cluster.Resources{RAM: 1 << 30}},
		{
			Host: "host2", Fits: true, Score: .75, Free: cluster.Resources{RAM: 2 << 30, MilliCPU: 500, Disk: 1 << 40},
			Reason: "75% free",
		},
	}}
	f := newAgent(t, map[api.Route]any{api.RoutePlace: func() any { return p }})
	want := `HOST     FITS  SCORE  FREE RAM  FREE CPUS  FREE DISK  REASON
host1    no    0.000  1G        0          0          is cordoned
host2 *  yes   0.750  2G        0.5        1T         75% free
`
	if r := f.Run("place", "--why", "--template", "x", "--ram", "1G"); r.Code != 0 || r.Stdout != want ||
		r.Stderr != "host2 has the most room\n" {
		t.Errorf("%+v\nwant\n%s", r, want)
	}
	if r := f.Run("place", "--template", "x"); r.Stdout != "host2\n" {
		t.Errorf("without --why: %+v", r)
	}
	p.Host, p.Why, p.CapacityOn = "", "no host can take it; 1 move makes room on host1", "host1"
	p.Moves = []cluster.Move{{Name: "web", From: "host1", To: "host2", Why: "its priority is 0"}}
	wantStderr := "no host can take it; 1 move makes room on host1\n[1/1] web: " +
		"host1 -> host2, its priority is 0\nthe container would then be placed on host1\n"
	if r := f.Run("place", "--template", "x", "--priority", "5", "--preempt", "offline"); r.Code != 0 ||
		r.Stderr != wantStderr || !strings.Contains(f.Requests[len(f.Requests)-1], `"preempt":"offline"`) {
		t.Errorf("after migrations: %+v", r)
	}
	p.CapacityOn, p.Moves = "", nil
	p.Host, p.Why = "", "no host can take it: host1 is cordoned"
	if r := f.Run("place", "--template", "x"); r.Code != 4 || r.Stderr !=
		"vzcluster: no host can take it: host1 is cordoned\n" || !strings.Contains(r.Stdout, "is cordoned") {
		t.Errorf("nowhere: %+v", r)
	}
}

func TestLifecycle(t *testing.T) {
	f := newAgent(t, map[api.Route]any{
		api.RouteAction: clitest.Web(), api.RouteContainer: clitest.Web(),
		api.RouteContainers: []api.Container{clitest.Web(), clitest.DB()},
	})
	for args, want := range map[string]string{
		"start web":                   `POST /v1/containers/web/start {"timeout":"1m0s","force":false}`,
		"stop web -f":                 `POST /v1/containers/web/stop {"timeout":"1m0s","force":true}`,
		"stop web --timeout 5":        `POST /v1/containers/web/stop {"timeout":"5s","force":false}`,
		"restart 101 --timeout 0":     `POST /v1/containers/101/restart {"timeout":"1ns","force":false}`,
		"destroy web -y --force":      `POST /v1/containers/web/destroy {"timeout":"1m0s","force":true}`,
		"suspend web --force":         `POST /v1/containers/web/suspend {"timeout":"1m0s","force":true}`,
		"resume web":                  `POST /v1/containers/web/resume {"timeout":"1m0s","force":false}`,
		"destroy -y --now web":        `POST /v1/containers/web/destroy {"timeout":"1m0s","force":false,"now":true}`,
		"stop web --grace 2m":         `POST /v1/containers/web/stop {"timeout":"1m0s","force":false,"grace":"2m0s"}`,
		"start db web --timeout 1m":   `POST /v1/containers/web/start {"timeout":"1m0s","force":false}`,
		"destroy -fy web --timeout 1": `POST /v1/containers/web/destroy {"timeout":"1s","force":true}`,
	} {
		r := f.Run(strings.Fields(args)...)
		if sent := f.Requests[len(f.Requests)-1]; r.Code != 0 || sent != want {
			t.Errorf("%s sends %s, want %s (%+v)", args, sent, want, r)
		}
	}
	if r := f.Run("start", "web", "-o", "json"); !strings.HasPrefix(r.Stdout, "{") {
		t.Errorf("one container is not an object: %s", r.Stdout)
	}
	if r := f.Run("start", "web", "db", "-o", "json"); !strings.HasPrefix(r.Stdout, "[") {
		t.Errorf("two containers are not a list: %s", r.Stdout)
	}
}

func TestLifecycleOfSeveral(t *testing.T) {
	all := []api.Container{clitest.Web(), clitest.DB()}
	f := newAgent(t, map[api.Route]any{api.RouteAction: clitest.Web(), api.RouteContainers: all})
	r := f.Run("stop", "web", "nosuch", "101", "typo")
	if want := "vzcluster: container nosuch, typo not found; see 'vzcluster ls'\n"; r.Code != 3 || r.Stdout != "" ||
		r.Stderr != want || len(f.Requests) != 1 {
		t.Errorf("%+v after %v, want %s", r, f.Requests, want)
	}
	refused := api.Errorf(api.CodeTimeout, "", "it did not stop")
	f = newAgent(t, map[api.Route]any{
		api.RouteAction:     clitest.Sequence(refused, clitest.Web(), api.Errorf(api.CodeLocked, "", "it moves")),
		api.RouteContainers: all,
	})
	r = f.Run("stop", "102", "web", "db", "-o", "name")
	if r.Code != 6 || r.Stdout != "web\n" || r.Stderr != "vzcluster: 102: it did not stop\nvzcluster: db: it moves\n" ||
		len(f.Requests) != 4 {
		t.Errorf("%+v after %v", r, f.Requests)
	}
}

func TestDestroyAsks(t *testing.T) {
	f := newAgent(t, map[api.Route]any{api.RouteAction: clitest.Web(), api.RouteContainer: clitest.Web()})
	question := "destroy web (101, running on host2) and all its data? [y/N] "
	for answer, yes := range map[string]bool{
		"y\n": true, "YES\n": true, "n\n": false, "\n": false, "": false, "yo\n": false,
	} {
		f.Requests = nil
		r := f.RunWith(clitest.OnTerminal, answer, "destroy", "web")
		if !strings.HasPrefix(r.Stderr, question) {
			t.Errorf("asked %q, want %q", r.Stderr, question)
		}
		done := strings.Contains(strings.Join(f.Requests, "\n"), "/101/destroy") // the name may have passed on
		if done != yes || (r.Code == 0) != yes || yes != (r.Stdout == "destroyed web\n") {
			t.Errorf("answer %q: destroyed %v, %+v", answer, done, r)
		}
		if !yes && !strings.Contains(r.Stderr, "nothing was changed") {
			t.Errorf("answer %q: %s", answer, r.Stderr)
		}
	}
	f.Requests = nil
	if r := f.Run("destroy", "web"); r.Code != 2 || len(f.Requests) > 0 {
		t.Errorf("without a terminal: %+v after %v", r, f.Requests)
	}
	if r := f.RunWith(clitest.OnTerminal, "", "destroy", "web", "-y"); r.Code != 0 || strings.Contains(r.Stderr, "?") {
		t.Errorf("-y asks: %+v", r)
	}
}

// --wait polls until the boot finishes, for any init. A container without a boot process is ready immediately.
func TestStartWaits(t *testing.T) {
	for name, c := range map[string]struct {
		systemd bool
		says    []string
	}{
		"systemd":  {true, []string{"starting", "", "running"}},
		"sysvinit": {false, []string{"starting", "starting", ""}}, "one program": {false, []string{""}},
	} {
		var asked atomic.Int64
		session := func(w http.ResponseWriter, r *http.Request) {
			ws, err := websocket.Accept(w, r, nil)
			if err != nil {
				t.Error(err)
				return
			}
			defer ws.CloseNow()
			_, _, err = ws.Read(r.Context())
			n := int(asked.Add(1)) - 1
			exit, _ := json.Marshal(api.ExecExit{})
			for _, msg := range [][]byte{
				append([]byte{api.ExecStdout}, c.says[min(n, len(c.says)-1)]...), append([]byte{api.ExecDone}, exit...),
			} {
				err = errors.Join(err, ws.Write(r.Context(), websocket.MessageBinary, msg))
			}
			if err != nil {
				t.Error(err)
			}
			_, _, _ = ws.Read(r.Context())
		}
		f := newAgent(t, map[api.Route]any{
			api.RouteAction: clitest.Web(), api.RouteContainer: clitest.Web(),
			api.RouteTemplate: api.Template{Systemd: c.systemd}, api.RouteExec: http.HandlerFunc(session),
		})
		if r := f.Run("start", "web", "--wait"); r.Code != 0 || int(asked.Load()) != len(c.says) {
			t.Errorf("%s: it was asked %d times, %+v", name, asked.Load(), r)
		}
	}
}

func TestConfirmedCommandsNameTheContainerByItsID(t *testing.T) {
	f := newAgent(t, map[api.Route]any{
		api.RouteContainer: clitest.Web(), api.RouteReinstall: clitest.Web(), api.RouteSnapshotSwitch: clitest.Web(),
		api.RouteSnapshotDelete: clitest.Web(),
	})
	for _, args := range []string{"reinstall web", "snapshot switch web s", "snapshot rm web s"} {
		f.RunWith(clitest.OnTerminal, "y\n", strings.Fields(args)...)
		if sent := f.Requests[len(f.Requests)-1]; !strings.Contains(sent, "/containers/101/") {
			t.Errorf("%s sends %s", args, sent)
		}
	}
}
