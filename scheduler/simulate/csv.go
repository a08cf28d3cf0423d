package simulate

import (
	"bufio"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// never is the departure time of a container that does not depart.
const never = math.MaxInt64

// Container is one line of containers.csv.
type Container struct {
	Name           string
	Need           cluster.Resources
	Rules          *cluster.Rules // nil: none
	Host           string         // initial host; empty: unplaced
	Arrive, Depart int64          // seconds
	first          bool           // present from the start
	file           string         // where its host, or else the container, is defined
	line           int
}

// table is a CSV file with a header.
type table struct {
	name string
	csv  *csv.Reader
	col  map[string]int
	row  []string
}

// open reads the header. Columns may be in any order. An unknown, duplicate or missing column is an error.
func open(name string, r io.Reader, required, optional []string) (*table, error) {
	t := &table{name: name, csv: csv.NewReader(bufio.NewReaderSize(r, 1<<16)), col: map[string]int{}}
	t.csv.ReuseRecord = true
	header, err := t.csv.Read()
	if errors.Is(err, io.EOF) {
		return nil, cluster.Refuse(cluster.ErrInvalid,
			"%s: the file is empty; the first line must name the columns: %s", name, strings.Join(required, ","))
	}
	if err != nil {
		return nil, t.parseError(err)
	}
	if len(header) > 0 {
		header[0] = strings.TrimPrefix(header[0], "\ufeff")
	}
	for i, c := range header {
		if !slices.Contains(required, c) && !slices.Contains(optional, c) {
			return nil, cluster.Refuse(cluster.ErrInvalid, "%s:1: column %d: unknown name %q; the columns are %s", name,
				i+1, c, strings.Join(append(required, optional...), ", "))
		}
		if _, twice := t.col[c]; twice {
			return nil, cluster.Refuse(cluster.ErrInvalid, "%s:1: column %d: duplicate column %s", name, i+1, c)
		}
		t.col[c] = i
	}
	for _, c := range required {
		if _, ok := t.col[c]; !ok {
			return nil, cluster.Refuse(cluster.ErrInvalid, "%s:1: the column %s is missing", name, c)
		}
	}
	return t, nil
}

// parseError adds the file position to a CSV error.
func (t *table) parseError(err error) error {
	var p *csv.ParseError
	switch {
	case errors.As(err, &p) && errors.Is(p.Err, csv.ErrFieldCount):
		return cluster.Refuse(cluster.ErrInvalid, "%s:%d: the line has %d columns, but the header has %d", t.name,
			p.Line, len(t.row), len(t.col))
	case errors.As(err, &p):
		return cluster.Refuse(cluster.ErrInvalid, "%s:%d: column %d: %v", t.name, p.Line, p.Column, p.Err)
	}
	return fmt.Errorf("failed to read %s: %w", t.name, err)
}

// next reads a line; false at the end.
func (t *table) next() (bool, error) {
	row, err := t.csv.Read()
	t.row = row
	if errors.Is(err, io.EOF) {
		return false, nil
	}
	if err != nil {
		return false, t.parseError(err)
	}
	return true, nil
}

func (t *table) line() int {
	line, _ := t.csv.FieldPos(0)
	return line
}

// fieldError returns an error about a field of the current line.
func (t *table) fieldError(column, format string, args ...any) error {
	return cluster.Refuse(cluster.ErrInvalid, "%s:%d: column %s: %s", t.name, t.line(), column,
		fmt.Sprintf(format, args...))
}

// text returns a field, or "" if the column is absent.
func (t *table) text(column string) string {
	if i, ok := t.col[column]; ok {
		return t.row[i]
	}
	return ""
}

// label returns a field that must not be empty.
func (t *table) label(column string) (string, error) {
	s := t.text(column)
	if s == "" {
		return "", t.fieldError(column, "a value is required")
	}
	return strings.Clone(s), nil
}

// number returns a non-negative integer field multiplied by unit, or def if the field is empty.
func (t *table) number(column string, unit, def int64) (int64, error) {
	s := t.text(column)
	if s == "" {
		return def, nil
	}
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil || n < 0 || n > (1<<53)/unit {
		return 0, t.fieldError(column, "%q is not an integer from 0 to %d", s, (1<<53)/unit)
	}
	return n * unit, nil
}

const mib = 1 << 20

// resources reads the columns that hosts and containers share.
func (t *table) resources() (r cluster.Resources, err error) {
	for _, c := range []struct {
		column string
		unit   int64
		to     *int64
	}{{"cpu_milli", 1, &r.MilliCPU}, {"memory_mib", mib, &r.RAM}, {"disk_mib", mib, &r.Disk}} {
		if t.text(c.column) == "" && c.column != "disk_mib" {
			return r, t.fieldError(c.column, "a value is required")
		}
		if *c.to, err = t.number(c.column, c.unit, 0); err != nil {
			return r, err
		}
	}
	return r, nil
}

// ReadHosts reads hosts.csv. Errors name the file, line and column.
func ReadHosts(name string, r io.Reader) ([]*cluster.Host, error) {
	t, err := open(name, r, []string{"name", "cpu_milli", "memory_mib"},
		[]string{"disk_mib", "zone", "watts", "cpu_class"})
	if err != nil {
		return nil, err
	}
	var hosts []*cluster.Host
	seen := map[string]int{}
	for {
		more, err := t.next()
		if err != nil {
			return nil, err
		}
		if !more {
			return hosts, nil
		}
		h := &cluster.Host{State: cluster.HostActive, CPUClass: strings.Clone(t.text("cpu_class"))}
		if h.Name, err = t.label("name"); err != nil {
			return nil, err
		}
		if at := seen[h.Name]; at > 0 {
			return nil, t.fieldError("name", "%q is already defined on line %d", h.Name, at)
		}
		seen[h.Name] = t.line()
		if h.Capacity, err = t.resources(); err != nil {
			return nil, err
		}
		if _, counted := t.col["disk_mib"]; !counted || t.text("disk_mib") == "" {
			h.Capacity.Disk = 1 << 62 // unlimited
		}
		h.Watts, err = t.number("watts", 1, 0)
		if err != nil || h.Watts > cluster.MaxWatts {
			return nil, t.fieldError("watts", "%q is not an integer from 0 to %d", t.text("watts"), cluster.MaxWatts)
		}
		if zone := t.text("zone"); zone != "" {
			h.Labels = map[string]string{cluster.ZoneLabel: strings.Clone(zone)}
		}
		hosts = append(hosts, h)
	}
}

// ReadContainers reads containers.csv. Errors name the file, line and column.
func ReadContainers(name string, r io.Reader) ([]Container, error) {
	t, err := open(name, r, []string{"name", "cpu_milli", "memory_mib"},
		[]string{"disk_mib", "group", "max_per_host", "host", "arrive_s", "depart_s"})
	if err != nil {
		return nil, err
	}
	var all []Container
	seen := map[string]int{}
	rules := map[cluster.Tally]map[string]*cluster.Rules{}
	for {
		more, err := t.next()
		if err != nil {
			return nil, err
		}
		if !more {
			return all, nil
		}
		c, err := t.container(seen, rules)
		if err != nil {
			return nil, err
		}
		all = append(all, c)
	}
}

// container reads one line. Containers with the same rules share them.
func (t *table) container(
	seen map[string]int, rules map[cluster.Tally]map[string]*cluster.Rules,
) (c Container, err error) {
	if c.Name, err = t.label("name"); err != nil {
		return c, err
	}
	if at := seen[c.Name]; at > 0 {
		return c, t.fieldError("name", "%q is already defined on line %d", c.Name, at)
	}
	c.file = t.name
	c.line = t.line()
	seen[c.Name] = c.line
	if c.Need, err = t.resources(); err != nil {
		return c, err
	}
	c.Need.Containers = 1
	limit, err := t.number("max_per_host", 1, 0)
	if err != nil {
		return c, err
	}
	group := t.text("group")
	switch {
	case t.text("max_per_host") != "" && limit == 0:
		return c, t.fieldError("max_per_host", "0 would allow no host; leave it empty for no limit")
	case limit > 0 && group == "":
		return c, t.fieldError("group", "a value is required with max_per_host")
	case group != "":
		key := cluster.Tally{Max: int(limit)}
		if rules[key] == nil {
			rules[key] = map[string]*cluster.Rules{}
		}
		c.Rules = rules[key][group]
		if c.Rules == nil {
			c.Rules = &cluster.Rules{Group: strings.Clone(group), MaxPerHost: int(limit)}
			rules[key][c.Rules.Group] = c.Rules
		}
	}
	c.Host = strings.Clone(t.text("host"))
	return c, t.times(&c)
}

func (t *table) times(c *Container) (err error) {
	if c.Arrive, err = t.number("arrive_s", 1, 0); err != nil {
		return err
	}
	if c.Depart, err = t.number("depart_s", 1, never); err != nil {
		return err
	}
	c.first = c.Arrive == 0
	if c.Depart < c.Arrive {
		return t.fieldError("depart_s", "it departs at %d s, before it arrives at %d s", c.Depart, c.Arrive)
	}
	return nil
}

// ReadPlacement reads the output of WritePlacement and sets the host of each container.
func ReadPlacement(name string, r io.Reader, hosts []*cluster.Host, all []Container) error {
	t, err := open(name, r, []string{"container", "host"}, nil)
	if err != nil {
		return err
	}
	index := map[string]int{}
	known := map[string]bool{}
	seen := map[string]int{}
	for i := range all {
		index[all[i].Name] = i
		all[i].Host = ""
	}
	for _, h := range hosts {
		known[h.Name] = true
	}
	for {
		more, err := t.next()
		if err != nil || !more {
			return err
		}
		i, ok := index[t.text("container")]
		host := strings.Clone(t.text("host"))
		switch {
		case !ok:
			return t.fieldError("container", "there is no container %q", t.text("container"))
		case seen[all[i].Name] > 0:
			return t.fieldError("container", "%q is already defined on line %d", all[i].Name, seen[all[i].Name])
		case host != "" && !known[host]:
			return t.fieldError("host", "there is no host %q", host)
		}
		seen[all[i].Name] = t.line()
		all[i].Host = host
		all[i].file = t.name
		all[i].line = t.line()
	}
}
