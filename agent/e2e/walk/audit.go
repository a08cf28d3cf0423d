package walk

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/e2e/walk/commands"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
)

// audit checks the rules that span containers in the last observation, and the logs since the last audit.
func (o *observer) audit() []string {
	return slices.Concat(o.auditUnique(), o.auditQuotas(), o.auditLogs())
}

func (o *observer) auditUnique() (problems []string) {
	owners := map[string]string{}
	for _, c := range o.containers {
		claims := slices.Concat(c.Addresses, []string{fmt.Sprint("the user IDs from ", c.UIDBase)})
		if c.Trashed.IsZero() {
			claims = append(claims, c.MAC, c.Project+"/"+c.Name)
			for _, port := range c.Ports {
				claims = append(claims, fmt.Sprint("port ", port.Host))
			}
		}
		for _, claim := range claims {
			if other, taken := owners[claim]; taken {
				problems = append(problems, fmt.Sprintf("both %s and %s have %s", other, c.Ref(), claim))
			}
			owners[claim] = c.Ref()
		}
	}
	return problems
}

func (o *observer) auditQuotas() (problems []string) {
	for _, p := range o.projects {
		var containers, ram int64
		for _, c := range o.containers {
			if c.Project == p.Name && c.Trashed.IsZero() {
				containers++
				ram += c.RAM + c.Swap
			}
		}
		if p.Usage.Containers != containers || p.Usage.RAM != ram {
			problems = append(problems, fmt.Sprintf("project %s counts %+v, but has %d containers with %d bytes of RAM",
				p.Name, p.Usage, containers, ram))
		}
	}
	return problems
}

func (o *observer) auditLogs() (problems []string) {
	for _, host := range o.lab.Hosts() {
		text, err := os.ReadFile(o.lab.Log(host))
		if err != nil {
			return []string{err.Error()}
		}
		fresh := text[min(o.logs[host], len(text)):]
		o.logs[host] = len(text)
		if at := alarming.FindIndex(fresh); at != nil {
			line := bytes.LastIndexByte(fresh[:at[0]], '\n') + 1
			problems = append(problems, fmt.Sprintf("the log of %s has: %.1500s", host, fresh[line:]))
		}
	}
	return problems
}

// strayProcesses returns the containers that have processes on a host on which they should not.
func (o *observer) strayProcesses() (problems []string) {
	member := regexp.MustCompile(`/vzlab-` + regexp.QuoteMeta(o.lab.Name()) + `/(host\d+)/vz/(\d+)`)
	files, _ := filepath.Glob("/proc/[0-9]*/cgroup") // the pattern is valid
	for _, file := range files {
		text, _ := os.ReadFile(file) // the process may have ended
		match := member.FindStringSubmatch(string(text))
		if match != nil && !o.runsOn(match[2], match[1]) {
			problems = append(problems, fmt.Sprintf("container %s has processes on %s", match[2], match[1]))
		}
	}
	slices.Sort(problems)
	return slices.Compact(problems)
}

func (o *observer) runsOn(ct, host string) bool {
	for _, c := range o.containers {
		if strconv.Itoa(c.ID) == ct {
			return c.Host == host && (c.State == cluster.Running || c.State == cluster.Sleeping)
		}
	}
	return false
}

// listRemains prints the disks, mounts and network interfaces of containers that a host has.
const listRemains = `
find /var/lib/vzcluster ` + commands.ExtraPoolDir + ` ` + lab.SharedDir + ` -name '*.img*' 2>/dev/null
grep -o '/var/lib/vzcluster/[ct][^ ]*' /proc/1/mounts | grep -v covers
ls /sys/class/net | grep '^vz.*[0-9][0-9][0-9]'
`

// remains returns what a cluster without containers, volumes and templates must not have.
func (o *observer) remains(ctx context.Context) (left []string, err error) {
	if _, _, err := o.settle(ctx, 0); err != nil {
		return nil, err
	}
	for _, h := range o.hosts {
		var out bytes.Buffer
		if _, err := o.lab.Exec(ctx, h.Name, []string{"sh", "-c", listRemains}, nil, &out, &out); err != nil {
			return nil, err
		}
		for _, what := range strings.Fields(out.String()) {
			marksImports := cluster.ImportedArchive("sha256:"+filepath.Base(filepath.Dir(what))) != nil // it stays
			if !marksImports {
				left = append(left, what+" on "+h.Name)
			}
		}
		if r := h.Reserved; r.MilliCPU != 0 || r.RAM != 0 || r.Disk != 0 || r.Network != 0 || r.Containers != 0 {
			left = append(left, fmt.Sprintf("the reservation %+v on %s", r, h.Name))
		}
	}
	for _, p := range o.projects {
		const builtIn = 16 << 10 // bytes of the hidden templates that mark imported containers, which stay
		if u := p.Usage; u.Containers != 0 || u.RAM != 0 || u.Disk > builtIn || u.Addresses != 0 {
			left = append(left, fmt.Sprintf("the usage %+v of project %s", u, p.Name))
		}
	}

	for _, hierarchy := range []string{"", "*/"} {
		groups, _ := filepath.Glob("/sys/fs/cgroup/" + hierarchy + "vzlab-" + o.lab.Name() + "/host*/vz/*[0-9]")
		left = append(left, groups...)
	}
	loops, _ := filepath.Glob("/sys/block/loop*/loop/backing_file")
	for _, loop := range loops {
		image, _ := os.ReadFile(loop) // another program may have detached it
		if strings.Contains(string(image), "/"+o.lab.Name()+"/host") {
			left = append(left, "a loop device for "+strings.TrimSpace(string(image)))
		}
	}
	return left, nil
}
