package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
)

// Exit codes of the command line.
const exitDenied, exitNotFound = 1, 3

// laptop is a user who works on the machine outside the cluster, with nothing but an API token.
type laptop struct {
	*kit
	user string
}

// customer is the user of a project.
type customer struct {
	laptop
	project string
	web, db api.Container
}

// A hosting company gives two customers access. Each can use their own project, and nothing else.
func TestHosting(t *testing.T) {
	k := ownLab(t, "hosting", 2)
	k.ensureTemplate("busybox")
	k.vz("user", "create", "boss", "--role", "admin")
	admin := k.logIn("boss", k.try("user", "token", "create", "boss"))

	ann, bob := admin.signUp("ann", "acme"), admin.signUp("bob", "blue")
	for _, c := range []*customer{ann, bob} {
		c.fillQuota()
		c.useContainers()
	}
	for c, other := range map[*customer]*customer{ann: bob, bob: ann} {
		c.failOnContainers(other)
		c.failOnNetwork(other)
		c.failOnHosts()
	}
	ann.failToSendMail(admin)
	ann.getSuspended(admin, bob)

	for c, other := range map[*customer]*customer{ann: bob, bob: ann} {
		k.waitFor("the administrator's timeline has the events of "+c.user, recoveryTimeout,
			func() error { return c.missingFrom(admin.timeline()) })
		own := c.timeline()
		if err := c.missingFrom(own); err != nil {
			t.Errorf("the timeline of %s: %v", c.user, err)
		}
		for _, e := range own {
			if e.Project != c.project || e.User == other.user || e.Container == other.web.ID ||
				e.Container == other.db.ID {
				t.Errorf("%s sees the event %+v", c.user, e)
			}
		}
	}
	if !slices.ContainsFunc(admin.timeline(),
		func(e api.Event) bool { return e.User == "boss" && e.Request == "POST /v1/projects" }) {
		t.Error("the timeline does not show who created the projects")
	}
}

// logIn runs the login command that `user token create` has printed.
func (k *kit) logIn(user string, created result) laptop {
	k.t.Helper()
	_, login, found := strings.Cut(created.stderr, "log in with: vzcluster ")
	if !found {
		k.t.Fatalf("user token create: %v", created)
	}
	l := laptop{k, user}
	if r := l.send(created.stdout, strings.Fields(login)...); r.code != 0 {
		k.t.Fatalf("%s: %v", login, r)
	}
	return l
}

// send runs the command line with this input and an otherwise empty environment.
func (l laptop) send(input string, args ...string) result {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(l.t.Context(), 2*time.Minute)
	defer cancel()
	var out, errs bytes.Buffer
	line := append([]string{"env", "-i", "VZCLUSTER_CONFIG=/run/" + l.user + ".yaml", shared.vzcluster}, args...)
	code, err := l.lab.Exec(ctx, lab.Outside, line, strings.NewReader(input), &out, &errs)
	if err != nil {
		l.t.Fatalf("%s: %v: %v", l.user, args, err)
	}
	return result{code, out.String(), errs.String()}
}

// succeeds runs a command and returns its standard output.
func (l laptop) succeeds(args ...string) string {
	l.t.Helper()
	r := l.send("", args...)
	if r.code != 0 {
		l.t.Fatalf("%s: %v: %v", l.user, args, r)
	}
	return r.stdout
}

// fails runs a command that must fail with this exit code, and returns its error message.
func (l laptop) fails(code int, command string) string {
	l.t.Helper()
	r := l.send("", strings.Fields(command)...)
	if r.code != code {
		l.t.Errorf("%s: %s: want exit code %d, got %v", l.user, command, code, r)
	}
	return r.stderr
}

func (l laptop) decode(v any, args ...string) {
	l.t.Helper()
	if err := json.Unmarshal([]byte(l.succeeds(append(args, "-o", "json")...)), v); err != nil {
		l.t.Fatalf("%s: %v: %v", l.user, args, err)
	}
}

func (l laptop) timeline() (events []api.Event) {
	l.t.Helper()
	l.decode(&events, "events", "--since", "1d")
	return events
}

// signUp creates a project with room for two containers, and logs its user in.
func (l laptop) signUp(user, project string) *customer {
	l.t.Helper()
	l.succeeds("project", "create", project, "--containers", "2", "--cpus", "4", "--ram", "1G", "--disk", "1G",
		"--addresses", "4")
	l.succeeds("user", "create", user, "--role", "admin", "--project", project)
	return &customer{laptop: l.logIn(user, l.send("", "user", "token", "create", user)), project: project}
}

const smallContainer = " --template busybox --ram 64M --disk 64M --cpus 1"

func (c *customer) fillQuota() {
	c.decode(&c.web, strings.Fields("run web"+smallContainer)...)
	c.decode(&c.db, strings.Fields("run db"+smallContainer)...)
	if why := c.fails(exitRefused, "run third"+smallContainer); !strings.Contains(why, "quota") {
		c.t.Errorf("%s: the third container was refused with %q", c.user, why)
	}
	c.fails(exitRefused, "set web --ram 2G")
}

func (c *customer) useContainers() {
	shell := c.send("echo "+c.user+" >/owner; echo answer$((40+2)); exit\n", "enter", "web")
	if shell.code != 0 || !strings.Contains(shell.stdout, "answer42") {
		c.t.Errorf("%s: enter: %v", c.user, shell)
	}
	c.succeeds("snapshot", "create", "web", "first")
}

func (c *customer) failOnContainers(other *customer) {
	if got := c.succeeds("exec", "web", "cat", "/owner"); got != c.user+"\n" {
		c.t.Errorf("for %s, the name web is the container of %q", c.user, got)
	}
	var listed []struct{ ID int }
	if c.decode(&listed, "ls"); len(listed) != 2 || listed[0].ID+listed[1].ID != c.web.ID+c.db.ID {
		c.t.Errorf("%s lists the containers %v", c.user, listed)
	}
	for _, target := range []string{strconv.Itoa(other.web.ID), other.project + "/web"} {
		for _, command := range []string{
			"show %s", "exec %s true", "logs %s", "cp %s:/owner /run/stolen", "set %s --ram 96M", "stop %s",
			"clone %s copy",
			"snapshot create %s second", "snapshot rm %s first", "destroy -y -f %s",
		} {
			c.fails(exitNotFound, fmt.Sprintf(command, target))
		}
	}
	id := strconv.Itoa(other.web.ID)
	if hidden, absent := c.fails(exitNotFound, "show "+id), c.fails(exitNotFound,
		"show 999"); strings.ReplaceAll(hidden, id, "999") != absent {
		c.t.Errorf("%s can tell a hidden container from a missing one: %q, %q", c.user, hidden, absent)
	}
	if r := c.send("", "--project", other.project, "exec", "web", "cat", "/owner"); r.code == 0 {
		c.t.Errorf("%s can select the project %s: %v", c.user, other.project, r)
	}
	if now := other.succeeds("snapshot", "ls", "web"); !strings.Contains(now, "first") ||
		strings.Contains(now, "second") {
		c.t.Errorf("%s has changed the snapshots of %s:\n%s", c.user, other.user, now)
	}
}

func (c *customer) failOnNetwork(other *customer) {
	c.waitFor("web reaches db of the same project by name", recoveryTimeout, func() error {
		if r := c.send("", "exec", "web", "--", "ping", "-c", "1", "-W", "2", "db"); r.code != 0 ||
			!strings.Contains(r.stdout, "("+address(c.db)+")") {
			return fmt.Errorf("%s: %v", c.user, r)
		}
		return nil
	})
	// Each probe prints only if it succeeds.
	var probes string
	for _, to := range []string{address(other.web), address(other.db)} {
		probes += fmt.Sprintf(
			"ping -c 1 -W 1 %s >/dev/null && echo reached %[1]s & nslookup %[1]s 2>&1 | grep -E 'web|db' & ", to,
		)
	}
	for _, host := range c.lab.Hosts() {
		for _, port := range []string{"7443", "7946"} {
			probes += fmt.Sprintf("nc -w 1 %s %s -e echo 2>/dev/null && echo reached %[1]s:%[2]s & ",
				c.lab.Address(host), port)
		}
	}
	if got := c.succeeds("exec", "web", "--", "sh", "-c", probes+"wait"); got != "" {
		c.t.Errorf("from the container of %s: %s", c.user, got)
	}
}

func (c *customer) failOnHosts() {
	for _, command := range []string{
		"host ls", "host cordon host1", "host drain host1 --yes", "migrate web host2", "mount web", "token create",
		"settings",
		"set web --bind /etc:/host", "set web --feature /dev/fuse", "volume create host /etc --on host1",
		"user create evil --role admin", "user token create boss", "project set " + c.project + " --containers 9",
	} {
		if why := c.fails(exitDenied, command); !strings.Contains(why, "administrator") {
			c.t.Errorf("%s: %s failed for another reason: %s", c.user, command, why)
		}
	}
}

// failToSendMail has the administrator block a port that the customer's running container has just used.
func (c *customer) failToSendMail(admin laptop) {
	c.succeeds("exec", "db", "--", "sh", "-c", "httpd -p 25 -h /tmp && httpd -p 587 -h /tmp")
	reaches := func(port string) bool {
		return c.send("", "exec", "web", "--", "nc", "-w", "1", address(c.db), port, "-e", "true").code == 0
	}
	if !reaches("25") {
		c.t.Fatal("port 25 is closed without a rule")
	}
	// The most rules that a container can have are combined with the most exceptions that a project can have.
	own, rules := []string{"set", "web"}, []string{"project", "set", c.project, "--max", "net-out=100mbit"}
	for i := range cluster.MaxFirewallRules {
		own = append(own, "--firewall", "allow out all")
		if i < cluster.MaxProjectAllowRules {
			rules = append(rules, "--firewall", fmt.Sprintf("allow out all 192.0.2.%d/32", i))
		}
	}
	c.succeeds(own...)
	admin.succeeds(append(rules, "--firewall", "deny out tcp/25")...)
	c.waitFor("the project's rule blocks port 25", recoveryTimeout, func() error {
		if reaches("25") {
			return errors.New("it is open")
		}
		return nil
	})
	c.succeeds("set", "web", "--firewall", "allow out tcp/25")
	if reaches("25") || !reaches("587") {
		c.t.Error("after the customer's own rule, port 25 is open or port 587 is closed")
	}
	c.fails(exitRefused, "set web --net-out 1gbit")
	c.fails(exitDenied, "project set "+c.project+" --firewall none")
}

// getSuspended has the administrator suspend and resume a project with a running and a sleeping container.
func (c *customer) getSuspended(admin laptop, other *customer) {
	want := func(state cluster.ContainerState) {
		c.t.Helper()
		for _, id := range []int{c.web.ID, c.db.ID} {
			if now := c.show(strconv.Itoa(id)); now.State != state {
				c.t.Errorf("%s is %s, want %s", now.Name, now.State, state)
			}
		}
	}
	c.succeeds("set", "db", "--sleep-after", "1h")
	c.succeeds("sleep", "db")
	admin.succeeds("project", "suspend", c.project, "--reason", "spam")
	want(cluster.Stopped)
	if why := c.fails(exitDenied, "start web"); !strings.Contains(why, "is suspended: spam") {
		c.t.Errorf("%s is refused with %q", c.user, why)
	}
	other.succeeds("exec", "web", "true")
	admin.succeeds("project", "resume", c.project)
	want(cluster.Running)
	if got := c.succeeds("exec", "web", "cat", "/owner"); got != c.user+"\n" {
		c.t.Errorf("after the suspension, the file has %q", got)
	}
}

// missingFrom names an action of the customer that a timeline does not show.
func (c *customer) missingFrom(timeline []api.Event) error {
	from := c.lab.Address(lab.Outside)
	request := func(kind cluster.EventType, path string) func(api.Event) bool {
		return func(e api.Event) bool {
			return e.Type == kind && e.User == c.user && strings.HasPrefix(e.Address, from) &&
				strings.Contains(e.Request, path)
		}
	}
	for what, is := range map[string]func(api.Event) bool{
		"the start of web": func(e api.Event) bool {
			return e.Type == cluster.TypeContainerStarted && e.Container == c.web.ID
		},
		"the creation":          request(cluster.TypeRequestChange, "POST /v1/containers"),
		"the exceeded quota":    request(cluster.TypeRequestRefused, "POST /v1/containers"),
		"the shell":             request(cluster.TypeRequestAccess, "/exec"),
		"the snapshot":          request(cluster.TypeRequestChange, "/snapshots"),
		"the attempt on a host": request(cluster.TypeRequestRefused, "/v1/hosts/host1"),
		"the attempt on users":  request(cluster.TypeRequestRefused, "/v1/users"),
		"the attempt on the other's container": func(e api.Event) bool {
			return e.User == c.user && e.Outcome == string(api.CodeNotFound)
		},
	} {
		if !slices.ContainsFunc(timeline, is) {
			return fmt.Errorf("%s is missing from %+v", what, timeline)
		}
	}
	return nil
}
