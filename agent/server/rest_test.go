package server_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/docs"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// restCluster returns a cluster with the template busybox, an operator's API token, and the CA's certificate.
func restCluster(t *testing.T, n int) (l *agenttest.Cluster, token string, ca []byte) {
	t.Helper()
	l, hosts := agenttest.NewCluster(t, n)
	h := hosts[0]
	_, err := h.PutTemplate(t.Context(), "busybox", nil, strings.NewReader("another root"))
	agenttest.Must(t, err)
	_, err = h.CreateUser(t.Context(), api.UserRequest{Name: "ann", Role: cluster.RoleOperator})
	agenttest.Must(t, err)
	made, err := h.CreateAPIToken(t.Context(), "ann", time.Hour)
	agenttest.Must(t, err)
	return l, made.Token, h.Node().Store.State().Settings().CACert
}

// restShell returns a function that runs a script as a remote user of a cluster's follower, and returns its output.
func restShell(t *testing.T) func(script string) string {
	l, token, ca := restCluster(t, 2)
	dir := t.TempDir()
	file := filepath.Join(dir, "ca.pem")
	agenttest.Must(t, os.WriteFile(file, ca, 0o600))
	return func(script string) string {
		t.Helper()
		var stderr strings.Builder
		cmd := exec.CommandContext(t.Context(), "bash", "-ec", script)
		cmd.Dir, cmd.Stderr = dir, &stderr
		cmd.Env = append(os.Environ(), "VZCLUSTER_HOST=https://"+l.Hosts[1].Config.Advertise, "VZCLUSTER_TOKEN="+token,
			"VZCLUSTER_CA="+file,
			"no_proxy=*", "GOWORK=off")
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%v\n%s\n%s", err, out, stderr.String())
		}
		return string(out)
	}
}

// The bash blocks of the page run as one script. Their comments are the expected output.
func TestCurlExamples(t *testing.T) {
	testenv.NeedPrograms(t, "bash", "curl", "jq")
	page, err := os.ReadFile("../../docs/api.md")
	agenttest.Must(t, err)
	var script, want string
	for _, block := range regexp.MustCompile("(?s)```bash\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		script += block[1]
	}
	for _, line := range regexp.MustCompile("(?m)^# (.*\n)").FindAllStringSubmatch(script, -1) {
		want += line[1]
	}
	if got := restShell(t)(script); got != want || want == "" {
		t.Errorf("the examples print\n%s\nbut the page says\n%s", got, want)
	}
}

func TestAccessGeneratedClient(t *testing.T) {
	testenv.NeedLong(t)
	testenv.NeedPrograms(t, "bash", "curl", "go")
	program, err := filepath.Abs("testdata/generated/main.go")
	agenttest.Must(t, err)
	got := restShell(t)(`
		curl -sSf --cacert ca.pem -o openapi.json "$VZCLUSTER_HOST/v1/openapi.json"
		mkdir vz
		go run github.com/oapi-codegen/oapi-codegen/v2/cmd/oapi-codegen@v2.9.0 -generate types,client -package vz -o vz/vz.go openapi.json >&2
		tail -n +3 '` + program + `' >main.go
		go mod init generated
		go get github.com/oapi-codegen/runtime@v1.10.0
		go build -mod=mod -o client .
		SSL_CERT_FILE=ca.pem ./client`)
	want := "201 101 running 0.5\n201 101 running 0.5\n200 67108864\n202 200 done\n200 2\n204 404 not_found\n"
	if got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestRESTConventions(t *testing.T) {
	l, token, ca := restCluster(t, 2)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	defer web.CloseIdleConnections()
	for _, c := range []struct {
		request, body, key string
		status             int
		header, text       string // text is a part of the header's value, or else of the body
	}{
		{"GET /v1/openapi.json", "", "", 200, "", docs.OpenAPI},
		{"POST /v1/containers", `{"template":"busybox","ram":"64M"}`, "k", 201, "Location", "/v1/containers/101"},
		{"POST /v1/containers", `{"ram":"64M", "template":"busybox"}`, "k", 201, api.HeaderReplayed, "true"},
		{"POST /v1/containers", `{"template":"busybox"}`, "k", 422, "", "different request"},
		{"POST /v1/containers", `{}`, "", 400, "", "template is required"},
		{"POST /v1/containers", strings.Repeat(" ", 1<<20+1), "", 413, "", "too_large"},
		{"PUT /v1/containers/101", "", "", 405, "Allow", "GET, HEAD, PATCH, DELETE"},
		{"GET /v1/nothing", "", "", 404, "", "not_found"},
		{"POST /v1/containers/101/migrate", `{"mode":"offline"}`, "", 202, "Location", "/v1/operations/"},
		{"POST /v1/volumes", `{"name":"data"}`, "v", 201, "Location", "/v1/volumes/data"},
		{"POST /v1/volumes", `{"name":"data"}`, "v", 201, api.HeaderReplayed, "true"},
		{"DELETE /v1/volumes/data", "", "", 204, "", ""},
		{"POST /v1/containers", `{"template":"busybox","ram":"64M"}`, "gone", 201, "", `"id":102`},
		{"DELETE /v1/containers/102", "", "", 204, "", ""},
		{"POST /v1/containers", `{"template":"busybox","ram":"64M"}`, "gone", 409, "", "destroyed since"},
	} {
		route := api.Route(c.request)
		req, err := http.NewRequestWithContext(t.Context(), route.Method(),
			"https://"+l.Hosts[1].Config.Advertise+route.Path(), strings.NewReader(c.body))
		agenttest.Must(t, err)
		req.Header.Set("Authorization", "Bearer "+token)
		req.Header.Set(api.HeaderIdempotencyKey, c.key)
		res, err := web.Do(req)
		agenttest.Must(t, err)
		body, err := io.ReadAll(res.Body)
		agenttest.Must(t, errors.Join(err, res.Body.Close()))
		got := string(body)
		if c.header != "" {
			got = res.Header.Get(c.header)
		}
		if res.StatusCode != c.status || !strings.Contains(got, c.text) {
			t.Errorf("%s: got %d %.200q with body %.200s, want %d %.200q", c.request, res.StatusCode, got, body,
				c.status, c.text)
		}
	}
	// The key k belongs to ann, so the user of the socket can use it too.
	c, err := l.Hosts[0].Create(client.WithIdempotencyKey(t.Context(), "k"), agenttest.Request("mine", 0, 16<<20))
	if err != nil || c.Name != "mine" {
		t.Errorf("another user's key gave %s, %v", c.Ref(), err)
	}
}

func TestCreateIsRetriedSafely(t *testing.T) {
	l, hosts := agenttest.NewCluster(t, 3)
	keyed := func(key string) context.Context { return client.WithIdempotencyKey(t.Context(), key) }
	create := func(h *agenttest.Host) error {
		c, err := h.Create(keyed("one"), agenttest.Request("", 0, 16<<20))
		if err == nil && c.ID != 101 {
			t.Errorf("a retry created %s", c.Ref())
		}
		return err
	}
	var all sync.WaitGroup
	for i := range 9 {
		all.Go(func() {
			if err := create(hosts[i%3]); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	for _, h := range hosts {
		if c, err := h.Clone(keyed("copy"), "101", api.CloneRequest{}); err != nil || c.ID != 102 {
			t.Fatalf("the clone is %s, %v", c.Ref(), err)
		}
		many, err := h.CreateMany(keyed("many"),
			api.CreateManyRequest{Containers: []api.CreateRequest{agenttest.Request("", 2, 16<<20)}})
		if err != nil || len(many) != 2 || many[1].ID != 104 {
			t.Fatalf("the batch is %+v, %v", many, err)
		}
	}
	agenttest.Eventually(t, "three voters", func() error {
		for _, h := range l.Leader().Node().Store.State().Hosts() {
			if !h.Voter {
				return errors.New(h.Name + " does not vote")
			}
		}
		return nil
	})
	l.Leader().Stop()
	agenttest.Eventually(t, "a retry with the next leader", func() error { return create(l.Leader()) })
	if n := l.Leader().Node().Store.State().Count(); n != 4 {
		t.Errorf("there are %d containers, want 4", n)
	}
}
