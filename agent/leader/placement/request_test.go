package placement

import (
	"encoding/base64"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func TestEqualContainersShareASpecification(t *testing.T) {
	var req createRequest
	for i := range 40 {
		c := cluster.Container{Spec: cluster.Spec{
			Limits: cluster.Limits{RAM: int64(16+i%3) << 20}, Labels: map[string]string{"app": "web"},
		}}
		if got := req.specIndex(c); got != i%3 {
			t.Errorf("container %d has specification %d, want %d", i, got, i%3)
		}
	}
}

func TestFirstPreemptionIsNotDelayed(t *testing.T) {
	s := state.NewState()
	if at := nextPreemption(s, &cluster.Container{ID: 101}, time.Now()); !at.IsZero() {
		t.Errorf("nothing was tried, and yet it may be tried after %s", at)
	}
}

func TestUserDataNeedsAnInit(t *testing.T) {
	server, boots := cluster.Application{Command: []string{"serve"}},
		cluster.Application{Entrypoint: []string{"/sbin/init"}}
	for _, c := range []struct {
		image, own cluster.Application
		refused    bool
	}{{}, {own: server, refused: true}, {image: server, refused: true}, {image: server, own: boots}} {
		err := checkUserData(api.CreateRequest{UserData: "#!/bin/sh\n", Spec: cluster.Spec{Application: c.own}},
			&cluster.Template{CloudInit: true, Image: c.image})
		if (err != nil) != c.refused {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestHostnameFromUserData(t *testing.T) {
	for want, req := range map[string]api.CreateRequest{
		"shop": {}, "own": {Spec: cluster.Spec{Hostname: "own"}}, "": {Count: 2},
	} {
		req.UserData = base64.StdEncoding.EncodeToString([]byte("#cloud-config\nhostname: shop\n"))
		if err := adoptUserData(&req); err != nil || req.Hostname != want {
			t.Errorf("got %q, %v; want %q", req.Hostname, err, want)
		}
	}
}

func TestUserDataOfARequestIsBounded(t *testing.T) {
	s, _, err := state.NewState().Apply(state.PutTemplate{Template: cluster.Template{
		Name: "cloud", Digest: "sha256:" + strings.Repeat("0", 64), CloudInit: true,
	}})
	if err != nil {
		t.Fatal(err)
	}
	req := api.CreateRequest{
		Spec: cluster.Spec{Template: "cloud"}, UserData: "#!" + strings.Repeat("x", cluster.MaxUserData-2),
	}
	var o createRequest
	for range maxTotalUserData / cluster.MaxUserData {
		if err := o.addContainers(s, req); err != nil {
			t.Fatal(err)
		}
	}
	if err := o.addContainers(s, req); api.CodeOf(err) != api.CodeTooLarge {
		t.Errorf("one more entry: %v", err)
	}
}
