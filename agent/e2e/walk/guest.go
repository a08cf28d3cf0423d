package walk

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/e2e/walk/commands"
	"github.com/vzcluster/vzcluster/agent/e2e/walk/model"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/network"
)

// answerLimit is the time within which a container that is up must answer, also if it has to boot or wake first.
const answerLimit = 40 * time.Second

// answer is what the server of setup.sh reports, by the first word of each line.
type answer map[string]string

func (o *observer) container(ct string) api.Container {
	i := slices.IndexFunc(o.containers, func(c api.Container) bool { return strconv.Itoa(c.ID) == ct })
	return o.containers[i]
}

// endpoints returns all addresses and published ports at which the server of a container must answer.
func (o *observer) endpoints(c api.Container) (endpoints []string) {
	for _, prefix := range c.Addresses {
		address, _, _ := strings.Cut(prefix, "/")
		endpoints = append(endpoints, net.JoinHostPort(address, "80"))
	}
	for _, port := range c.Ports {
		host := o.lab.Hosts()[c.ID%len(o.lab.Hosts())]
		endpoints = append(endpoints, net.JoinHostPort(o.lab.Address(host), fmt.Sprint(port.Host)))
	}
	return endpoints
}

// readGuest adds what a guest sees to its facts. It returns the settings that are not in effect.
func (o *observer) readGuest(ctx context.Context, ct string, facts model.Facts) (problems []string, err error) {
	c := o.container(ct)
	var got answer
	for _, endpoint := range o.endpoints(c) {
		other, err := o.askAfterChange(ctx, endpoint, secondAddresses(c))
		if err != nil {
			return nil, err
		}
		if got != nil {
			got["nameserver"] = other["nameserver"] // the default follows the container's host, shortly after a wake
		}
		if got != nil && !maps.Equal(got, other) {
			problems = append(problems, fmt.Sprintf("answers %v, but %v at %s", got, other, endpoint))
		}
		got = other
	}

	facts[model.Files] = got["/rec"]
	facts[model.Memory] = got["/dev/shm"]
	facts[model.Note] = got["note"]
	facts[model.BootEnv] = got["env"]
	facts[commands.Sleeping] = model.No
	for _, path := range model.Paths() {
		facts[model.Content+path] = got[path]
	}

	want := answer{
		"hostname": c.Hostname, "ram": fmt.Sprint(c.RAM), "eth1": secondAddresses(c), "directory": "", "access": "",
	}
	if m, found := hostDirectory(c); found {
		want["directory"] = m.Source
		want["access"] = "rw"
		if m.ReadOnly {
			want["access"] = "ro"
		}
	}
	if len(c.NameServers) > 0 {
		want["nameserver"] = c.NameServers[0]
	}
	for name, value := range want {
		if got[name] != value {
			problems = append(problems, fmt.Sprintf("sees the %s %q, but has %q", name, got[name], value))
		}
	}
	return problems, nil
}

// secondAddresses returns the IPv4 addresses of eth1 in the form of the guest's answer.
func secondAddresses(c api.Container) string {
	var words []string
	for _, nic := range c.NICs {
		for _, prefix := range nic.Addresses {
			if nic.Name == "eth1" && !strings.Contains(prefix, ":") {
				words = append(words, "inet", prefix)
			}
		}
	}
	return strings.Join(words, " ")
}

func hostDirectory(c api.Container) (m cluster.Mount, found bool) {
	for _, m := range c.Mounts {
		if m.Path == commands.DirectoryPath {
			return m, true
		}
	}
	return m, false
}

// writeGuest lets a guest write a word to its files, its memory and its mounts, and sync them.
func (o *observer) writeGuest(ctx context.Context, ct, word string) error {
	c := o.container(ct)
	got, err := o.ask(ctx, o.endpoints(c)[0], "put "+word)
	if err != nil {
		return err
	}
	if got["error"] != "" {
		return errors.New(got["error"])
	}

	m, found := hostDirectory(c)
	if !found || m.ReadOnly {
		return nil
	}
	last, err := os.ReadFile(filepath.Join(m.Source, "last"))
	if err == nil && strings.TrimSpace(string(last)) != word {
		return fmt.Errorf("the host directory has %q instead of %q", last, word)
	}
	return err
}

// askAfterChange reads a guest, and gives it time to get the addresses of eth1, because `network set` does not wait.
func (o *observer) askAfterChange(ctx context.Context, endpoint, addresses string) (answer, error) {
	deadline := time.Now().Add(answerLimit)
	for {
		got, err := o.ask(ctx, endpoint, "get")
		if err != nil || got["eth1"] == addresses || time.Now().After(deadline) {
			return got, err
		}
		time.Sleep(200 * time.Millisecond)
	}
}

// ask sends a request from the machine outside of the cluster, until it gets a whole answer.
func (o *observer) ask(ctx context.Context, endpoint, request string) (answer, error) {
	began := time.Now()
	for {
		got, err := o.askOnce(endpoint, request)
		if err == nil || ctx.Err() != nil || time.Since(began) > answerLimit {
			return got, err
		}
		time.Sleep(50*time.Millisecond + time.Since(began)/10)
	}
}

func (o *observer) askOnce(endpoint, request string) (answer, error) {
	outside, err := o.lab.InitPID(lab.Outside)
	if err != nil {
		return nil, err
	}
	var conn net.Conn
	err = network.InNamespace(outside, func() (err error) {
		conn, err = net.DialTimeout("tcp", endpoint, answerLimit/8)
		return err
	})
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(answerLimit)); err != nil {
		return nil, err
	}
	if _, err := fmt.Fprintln(conn, request); err != nil {
		return nil, err
	}
	text, err := io.ReadAll(io.LimitReader(conn, 64<<10))
	if err != nil {
		return nil, err
	}

	got := answer{}
	for line := range strings.SplitSeq(string(text), "\n") {
		name, value, _ := strings.Cut(line, " ")
		got[name] = value
	}
	if _, whole := got["end"]; !whole {
		return nil, fmt.Errorf("the answer of %s is incomplete: %q", endpoint, text)
	}
	return got, nil
}
