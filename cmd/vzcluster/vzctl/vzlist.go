package vzctl

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

// field is a column of vzlist.
type field struct {
	name, header string
	// negative: left-aligned; longer values are truncated, except in the last column
	width int
	value func(c api.Container) any // nil: the value is unavailable
}

func (f field) get(c api.Container) any {
	if f.value == nil {
		return nil
	}
	return f.value(c)
}

func fields() []field {
	ctid := func(c api.Container) any { return c.ID }
	return []field{
		{"ctid", "CTID", 10, ctid},
		{"veid", "CTID", 10, ctid},
		{"vpsid", "CTID", 10, ctid},
		{"private", "PRIVATE", -32, func(c api.Container) any { return c.Host + ":" + id(c) }},
		{"host", "HOST", -16, func(c api.Container) any { return c.Host }},
		{"hostname", "HOSTNAME", -32, func(c api.Container) any { return c.Hostname }},
		{"name", "NAME", -32, func(c api.Container) any { return c.Name }},
		{"smart_name", "SMARTNAME", 10, func(c api.Container) any { return c.Name }},
		{"description", "DESCRIPTION", -32, func(c api.Container) any { return c.Text }},
		{"ostemplate", "OSTEMPLATE", -32, func(c api.Container) any { return c.Template }},
		{"ip", "IP_ADDR", -15, func(c api.Container) any { return addressesOf(c) }},
		{"status", "STATUS", -9, func(c api.Container) any { return status(c) }},
		{"physpages", "PHYSPAGES", 10, func(api.Container) any { return nil }},
		{"physpages.l", "PHYSP.L", 10, func(c api.Container) any { return c.Limits.RAM / page }},
		{"swappages.l", "SWAPP.L", 10, func(c api.Container) any { return c.Limits.Swap / page }},
		{"numproc", "NPROC", 10, func(api.Container) any { return nil }},
		{
			"diskspace.s", "DSPACE.S", 10,
			func(c api.Container) any { return cmp.Or(c.Limits.SoftDisk, c.Limits.Disk) >> 10 },
		},
		{"diskspace.h", "DSPACE.H", 10, func(c api.Container) any { return c.Limits.Disk >> 10 }},
		{"cpulimit", "CPULIM", 7, func(c api.Container) any { return c.Limits.MilliCPU / 10 }},
		{"cpuunits", "CPUUNI", 7, func(c api.Container) any { return c.Limits.CPUUnits }},
		{"cpus", "CPUS", 5, func(c api.Container) any { return c.Limits.CPUCount }},
		{"numproc.l", "NPROC.L", 10, func(c api.Container) any { return c.Limits.PIDs }},
		{"iopslimit", "IOPS", 6, func(c api.Container) any { return c.Limits.ReadIOPS }},
		{"iolimit", "IOLIMIT", 10, func(c api.Container) any { return c.Limits.ReadRate }},
		{"onboot", "ONBOOT", 6, func(c api.Container) any { return string(c.OnBoot) }},
		{"bootorder", "BOOTORDER", 10, func(c api.Container) any { return c.BootOrder }},
		{"layout", "LAYOUT", 7, func(api.Container) any { return "overlay" }},
		{"vswap", "VSWAP", 5, func(api.Container) any { return true }},
		{
			"diskinodes.s", "DINODES.S", 10,
			func(c api.Container) any { return cmp.Or(c.Limits.SoftFiles, c.Limits.Files) },
		},
		{"diskinodes.h", "DINODES.H", 10, func(c api.Container) any { return c.Limits.Files }},
		{"nameserver", "NAMESERVER", -32, func(c api.Container) any { return c.NameServers }},
		{"searchdomain", "SEARCHDOMAIN", -32, func(c api.Container) any { return c.SearchDomains }},
		{"features", "FEATURES", -32, func(c api.Container) any { return []string(c.Features) }},
		{"disabled", "DISABL", 6, func(c api.Container) any { return c.Disabled }},
	}
}

// unsupportedField reports whether name is an OpenVZ field without a value here. vzlist prints a dash for it, so that
// scripts keep working.
func unsupportedField(name string) bool {
	name, part, _ := strings.Cut(name, ".")
	counted := []string{
		"kmemsize", "lockedpages", "privvmpages", "shmpages", "numproc", "physpages", "vmguarpages", "oomguarpages",
		"numtcpsock", "numflock", "numpty", "numsiginfo",
		"tcpsndbuf", "tcprcvbuf", "othersockbuf", "dgramrcvbuf", "numothersock", "dcachesize", "numfile", "numiptent",
		"swappages", "diskspace", "diskinodes",
	}
	if slices.Contains(counted, name) {
		return slices.Contains([]string{"", "m", "b", "l", "f", "s", "h"}, part)
	}
	return part == "" &&
		slices.Contains([]string{"laverage", "uptime", "root", "mount_opts", "origin_sample", "ioprio"}, name)
}

// status returns a container's state in vzlist's terms.
func status(c api.Container) string {
	switch {
	case up(c):
		return "running"
	case c.State == cluster.Unknown:
		return "unknown"
	case c.State == cluster.Suspended:
		return "suspended"
	}
	return "stopped"
}

const listUsage = `vzlist lists the containers of a vzcluster cluster.

vzlist [-a | -S] [-n] [-H] [-t] [-j] [-1] [-o field[,field...]] [-s [-]field]
   [-h <hostname>] [-N <name>] [-d <description>] [<ctid>...]
vzlist -L

-L lists the fields.
`

// listArgs holds the options of vzlist.
type listArgs struct {
	help                                                   bool
	all, stopped, names, noHeader, noTrim, json, list, one bool
	output, sort                                           string
	hostname, name, description                            string // patterns
}

func (l *listArgs) options() []option {
	options := []option{
		flag("all", &l.all), flag("stopped", &l.stopped), flag("name", &l.names), flag("no-header", &l.noHeader),
		flag("no-trim", &l.noTrim),
		flag("json", &l.json), flag("list", &l.list), flag("1", &l.one), stringOption("output", &l.output),
		stringOption("sort", &l.sort),
		stringOption("hostname", &l.hostname), stringOption("name_filter", &l.name),
		stringOption("description", &l.description), flag("help", &l.help),
	}
	for i, letter := range []byte("aSnHtjL\x00oshNd\x00") {
		options[i].short = letter
	}
	return options
}

func vzlist(ctx context.Context, t *tool, args []string) error {
	var l listArgs
	ids, err := parse(args, l.options())
	if err != nil {
		return fail(1, "%v", err)
	}
	if l.help {
		fmt.Fprint(t.Stdout, listUsage)
		return nil
	}
	if l.list {
		for _, f := range fields() {
			t.printf("%-15s %s", f.name, f.header)
		}
		return nil
	}
	columns, err := l.columns()
	if err != nil {
		return err
	}
	for _, f := range columns {
		if f.value == nil {
			t.warn("Warning: %s is not measured, and is shown as a dash", f.name)
		}
	}
	by, backwards := strings.CutPrefix(l.sort, "-")
	sorted, err := pickFields(by, "ctid")
	if err != nil {
		return err
	}
	cl, err := t.client()
	if err != nil {
		return err
	}
	cs, err := cl.Containers(ctx)
	if err != nil {
		return classify(err, codeSystem)
	}
	if cs, err = l.filter(cl, cs, ids); err != nil {
		return err
	}
	if len(cs) == 0 {
		return fail(1, "Container(s) not found")
	}
	if l.json && l.output == "" {
		columns = fields()
	}
	bindStats(ctx, cl, columns, sorted)
	slices.SortStableFunc(cs, func(a, b api.Container) int { return compare(sorted[0].get(a), sorted[0].get(b)) })
	if backwards {
		slices.Reverse(cs)
	}
	if l.json {
		return t.listJSON(cs, columns)
	}
	t.list(cs, columns, l)
	return nil
}

// bindStats makes the usage fields return the hosts' statistics. Containers on hosts that do not answer have no value.
func bindStats(ctx context.Context, cl *client.Client, columns ...[]field) {
	measured := map[string]func(api.Stats) int64{
		"numproc":   func(s api.Stats) int64 { return s.PIDs },
		"physpages": func(s api.Stats) int64 { return s.RAM / page },
	}
	var use map[int]api.Stats // fetched on first use
	for _, fs := range columns {
		for i := range fs {
			of := measured[fs[i].name]
			if of == nil {
				continue
			}
			if use == nil {
				use = map[int]api.Stats{}
				all, _ := cl.Stats(ctx)
				for _, s := range all {
					use[s.ID] = s
				}
			}
			fs[i].value = func(c api.Container) any {
				if s, ok := use[c.ID]; ok {
					return of(s)
				}
				return nil
			}
		}
	}
}

// columns returns the fields to print.
func (l *listArgs) columns() ([]field, error) {
	if l.one {
		l.noHeader = true
		return pickFields("ctid", "")
	}
	standard := "ctid,numproc,status,ip,hostname"
	if l.names {
		standard = "ctid,numproc,status,ip,name"
	}
	return pickFields(l.output, standard)
}

// pickFields looks up a comma-separated list of fields. It uses standard if names is empty.
func pickFields(names, standard string) ([]field, error) {
	if names == "" {
		names = standard
	}
	var picked []field
	for _, n := range strings.Split(names, ",") {
		i := slices.IndexFunc(fields(), func(f field) bool { return f.name == n })
		if i < 0 && unsupportedField(n) {
			picked = append(picked, field{n, strings.ToUpper(n), 10, nil})
			continue
		}
		if i < 0 {
			return nil, fail(1, "Unknown field: %s; list the fields with `vzlist -L`", n)
		}
		picked = append(picked, fields()[i])
	}
	return picked, nil
}

// filter selects containers by ids, or by state if ids is empty, and then by the patterns.
func (l *listArgs) filter(cl *client.Client, cs []api.Container, ids []string) ([]api.Container, error) {
	var kept []api.Container
	for _, c := range cs {
		wanted := l.all || up(c) != l.stopped
		if len(ids) > 0 {
			wanted = slices.Contains(ids, id(c)) || slices.Contains(ids, cl.NameOf(c.Project, c.Name))
		}
		for _, m := range []struct{ pattern, value string }{
			{l.hostname, c.Hostname}, {l.name, c.Name}, {l.description, c.Text},
		} {
			if m.pattern == "" {
				continue
			}
			ok, err := path.Match(m.pattern, m.value)
			if err != nil {
				return nil, fail(1, "Invalid pattern %s", m.pattern)
			}
			wanted = wanted && ok
		}
		if wanted {
			kept = append(kept, c)
		}
	}
	return kept, nil
}

func compare(a, b any) int {
	switch a := a.(type) {
	case int:
		return a - b.(int)
	case int64:
		if b, ok := b.(int64); ok {
			return int(min(max(a-b, -1), 1))
		}
		return 1 // b is unknown
	case nil:
		if _, ok := b.(int64); ok {
			return -1
		}
	}
	return strings.Compare(formatValue(a), formatValue(b))
}

// formatValue formats a value. An unknown or empty value is a dash.
func formatValue(v any) string {
	switch v := v.(type) {
	case nil:
		return "-"
	case []string:
		if len(v) == 0 {
			return "-"
		}
		return strings.Join(v, " ")
	case bool:
		if v {
			return "yes"
		}
		return "no"
	case string:
		if v == "" {
			return "-"
		}
		return v
	}
	return fmt.Sprint(v)
}

func (t *tool) list(cs []api.Container, columns []field, l listArgs) {
	line := func(value func(f field) string) {
		var b strings.Builder
		for i, f := range columns {
			v := api.Printable(value(f))
			last := i == len(columns)-1
			if width := max(f.width, -f.width); !last && !l.noTrim && len(v) > width {
				v = v[:width]
			}
			if i > 0 {
				b.WriteByte(' ')
			}
			b.WriteString(fmt.Sprintf("%"+strconv.Itoa(f.width)+"s", v))
		}
		fmt.Fprintln(t.Stdout, strings.TrimRight(b.String(), " "))
	}
	if !l.noHeader {
		line(func(f field) string { return f.header })
	}
	for _, c := range cs {
		line(func(f field) string { return formatValue(f.get(c)) })
	}
}

func (t *tool) listJSON(cs []api.Container, columns []field) error {
	rows := []map[string]any{}
	for _, c := range cs {
		row := map[string]any{}
		for _, f := range columns {
			if name := f.name; name != "veid" && name != "vpsid" {
				row[name] = f.get(c)
			}
		}
		rows = append(rows, row)
	}
	out := json.NewEncoder(t.Stdout)
	out.SetIndent("", "  ")
	return out.Encode(rows)
}
