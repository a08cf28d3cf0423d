package e2e

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func (k *kit) must(err error) {
	k.t.Helper()
	if err != nil {
		k.t.Fatal(err)
	}
}

func (k *kit) readFile(path string) string {
	k.t.Helper()
	text, err := os.ReadFile(path)
	k.must(err)
	return string(text)
}

// startPrometheus follows docs/monitoring.md on the machine outside the cluster. It changes only the targets and the
// interval. It returns a function that waits until a query has a value.
func (k *kit) startPrometheus() func(query string, want float64) {
	k.t.Helper()
	program := testenv.NeedTool(k.t, "prometheus")
	dir, err := os.MkdirTemp(filepath.Dir(shared.vzcluster), "prometheus") // the lab's machines see this directory
	k.must(err)
	k.t.Cleanup(func() { os.RemoveAll(dir) })
	_, config, _ := strings.Cut(k.readFile("../../docs/monitoring.md"), "```yaml\n")
	config, _, _ = strings.Cut(config, "```")
	for i, h := range vzJSON[[]api.Host](k, "host", "ls") {
		config = strings.Replace(config, fmt.Sprintf("192.0.2.%d:7443", i+1), h.Address, 1)
	}
	k.vz("user", "create", "prometheus", "--role", "viewer")
	k.t.Cleanup(func() { _ = k.command(context.Background(), "host1", "user", "rm", "prometheus").Run() })
	for name, text := range map[string]string{
		"prometheus.yml":        strings.Replace(config, "15s", "500ms", 1),
		"vzcluster.token":       k.vz("user", "token", "create", "prometheus", "--ttl", "365d") + "\n",
		"vzcluster-ca.pem":      k.vz("cert", "ca"),
		"vzcluster-alerts.yaml": k.readFile("../metrics/alerts.yaml"),
		"prometheus":            k.readFile(program),
	} {
		k.must(testenv.WriteProgram(filepath.Join(dir, name), []byte(text)))
	}
	var log strings.Builder
	exited := make(chan error)
	go func() {
		_, err := k.lab.Exec(k.t.Context(), lab.Outside, []string{
			dir + "/prometheus", "--config.file=" + dir + "/prometheus.yml",
			"--storage.tsdb.path=/tmp/" + filepath.Base(dir),
			"--web.listen-address=127.0.0.1:9090",
		}, nil, &log, &log)
		exited <- err
	}()
	k.t.Cleanup(func() {
		if err := <-exited; k.t.Failed() {
			k.t.Logf("Prometheus (%v):\n%s", err, &log)
		}
	})
	return func(query string, want float64) {
		k.t.Helper()
		k.waitFor(query, 2*recoveryTimeout, func() error {
			out, _ := k.on(lab.Outside,
				"curl -sS --noproxy '*' 127.0.0.1:9090/api/v1/query --data-urlencode 'query=scalar("+query+")'")
			var reply struct{ Data struct{ Result [2]any } }
			if json.Unmarshal([]byte(out), &reply) != nil ||
				reply.Data.Result[1] != strconv.FormatFloat(want, 'f', -1, 64) {
				return fmt.Errorf("got %s, want %v", out, want)
			}
			return nil
		})
	}
}

func TestPrometheusScrapesALab(t *testing.T) {
	k := sharedLab(t)
	testenv.NeedPrograms(t, "curl")
	want := k.startPrometheus()
	c := k.run("scraped", "busybox", "--ram", "64M", "--disk", "64M")
	k.inside("scraped", "dd if=/dev/zero of=/big bs=1M count=20 conv=fsync && ping -c 1 "+k.lab.Address(c.Host))
	const labels = `{name="scraped"}`
	want("sum(up)", 3)
	want("sum(vzcluster_raft_is_leader)", 1)
	for _, metric := range []string{
		"cpu_seconds_total", "memory_used_bytes", "processes", "network_sent_bytes_total",
		"network_received_bytes_total",
	} {
		want("count(vzcluster_container_"+metric+labels+" > 0)", 1)
	}
	want("count(vzcluster_container_disk_used_bytes"+labels+" > 20*2^20 < 32*2^20)", 1)
	want("count(vzcluster_container_disk_available_bytes"+labels+" > 30*2^20 <= 44*2^20)", 1)

	// Earlier tests have migrated containers in this lab.
	var before int
	for _, host := range k.lab.Hosts() {
		text, _ := k.on(host, "curl -sS --noproxy '*' --unix-socket /run/vzcluster/agent.sock http://localhost/metrics")
		for _, m := range regexp.MustCompile(`(?m)^vzcluster_migration_downtime_seconds_count.* (\d+)$`).
			FindAllStringSubmatch(text, -1) {
			n, _ := strconv.Atoi(m[1])
			before += n
		}
	}
	moved := k.migrate("scraped")
	want("sum(vzcluster_migration_downtime_seconds_count)", float64(before+1))
	want(`count(vzcluster_container_cpu_seconds_total{name="scraped",host="`+moved.To+`"})`, 1)
	want("count(vzcluster_container_cpu_seconds_total"+labels+")", 1)
}

// supportBundle collects a bundle through a host, and returns its files without the top directory.
func (k *kit) supportBundle(host string, flags ...string) map[string]string {
	k.t.Helper()
	path := filepath.Join(k.t.TempDir(), "bundle.tar.gz")
	if r := k.at(host, nil, append([]string{"support-bundle", path}, flags...)...); r.code != 0 {
		k.t.Fatalf("support-bundle: %v", r)
	}
	compressed, err := gzip.NewReader(strings.NewReader(k.readFile(path)))
	k.must(err)
	files := map[string]string{}
	for archive := tar.NewReader(compressed); ; {
		header, err := archive.Next()
		if err == io.EOF {
			return files
		}
		k.must(err)
		text, err := io.ReadAll(archive)
		k.must(err)
		_, name, _ := strings.Cut(header.Name, "/")
		files[name] = string(text)
	}
}

// TestSupportBundle plants secrets wherever a user can put one, and collects bundles while the cluster fails.
func TestSupportBundle(t *testing.T) {
	k := ownLab(t, "bundle", 2)
	file := func(text string) string {
		path := filepath.Join(t.TempDir(), "file")
		k.must(os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	k.vz("user", "create", "ann", "--role", "admin")
	apiToken := strings.TrimSpace(k.vz("user", "token", "create", "ann"))
	joinToken := vzJSON[api.TokenReply](k, "token", "create").Token
	secrets := []string{"hush", "PRIVATE KEY", apiToken[len(apiToken)-20:], joinToken[len(joinToken)-20:]}
	k.try("token", "revoke", joinToken)
	k.try("start", apiToken)

	k.ensureTemplate("busybox")
	k.vz("run", "web", "--template", "busybox", "--ram", "64M", "--disk", "64M", "--host", "host2", "--password",
		"root:hush1", "--label", "name=hush2", "--label", "hush3=x")
	k.vz("set", "web", "--description", "hush4")
	k.vz("exec", "-e", "PASSWORD=hush5", "web", "--", "sh", "-c", "echo hush6 > /proc/1/fd/1")
	k.vz("snapshot", "create", "web", "one", "--description", "hush7")
	k.vz("host", "set", "host2", "--label", "address=hush8", "--power", "ipmi", "--power-address", "127.0.0.1",
		"--power-user", "hush9", "--power-password", "hush10")
	script := file("echo hush11; echo hush12; exit 3 # hush13")
	for _, when := range []string{"premigrate", "stop", "premount"} {
		k.vz("script", "set", "web", when, script)
	}
	for _, verb := range []string{"migrate", "restart"} {
		if r := k.try(verb, "web"); !strings.Contains(r.stderr, "hush12") {
			t.Errorf("%s does not show the script's output: %v", verb, r)
		}
	}
	if out, code := k.on("host1", `mkdir -p /etc/vzcluster/hooks && cd /etc/vzcluster/hooks && echo hush14 > hush10 &&
		printf '#!/bin/sh\necho hush15; exit 1' > switch && chmod 755 switch`); code != 0 {
		t.Fatal(out)
	}
	if r := k.try("maintain", "host1", "--hook", "switch", "--yes"); !strings.Contains(r.stderr, "hush15") {
		t.Errorf("maintain does not show the hook's output: %v", r)
	}
	config := file("# hush16\nname: host1\nlabels: {name: hush17}\n")

	check := func(when string, files, want map[string]string) {
		t.Helper()
		for name, text := range files {
			for _, secret := range secrets {
				if i := strings.Index(text, secret); i >= 0 {
					t.Errorf("%s: %s contains %q: %s", when, name, secret, text[max(0, i-200):i+len(secret)])
				}
			}
		}
		for name, part := range want {
			if !strings.Contains(files[name], part) {
				t.Errorf("%s: %s lacks %q: %.2000s\nmissing: %s", when, name, part, files[name], files["missing.txt"])
			}
		}
	}
	files := k.supportBundle("host1")
	check("healthy", files, map[string]string{
		"containers.json": "premount script failed with exit code 3", "operations.json": "exit status 1; it printed",
		"events.json": "migration.failed",
		"hosts.json":  "host2", "status.json": "host1", "hosts/host1/doctor.json": "found",
		"hosts/host1/config.json": "vzbr0",
		"hosts/host2/agent.log":   "action script failed", "hosts/host2/metrics.txt": "vzcluster_container_state",
	})
	if files["missing.txt"] != "" {
		t.Errorf("not collected from a healthy cluster: %s", files["missing.txt"])
	}

	k.must(k.lab.Kill(t.Context(), "host1", true))
	check("without a leader", k.supportBundle("host2"), map[string]string{
		"containers.json": "web", "events.json": "migration.failed", "hosts/host2/agent.log": "agent started",
		"missing.txt": "hosts/host1: ",
	})
	check("without an agent", k.supportBundle("host1", "--config", config), map[string]string{
		"this-machine/config.json": "host1", "this-machine/doctor.json": "found", "missing.txt": "no agent answers",
	})
}
