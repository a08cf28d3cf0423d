package view

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// containerColumn is a column that a list of containers can show and sort by.
type containerColumn struct {
	name    string
	text    func(c *api.Container) string
	compare func(a, b *api.Container) int // nil compares the text
}

func by[T cmp.Ordered](value func(c *api.Container) T) func(a, b *api.Container) int {
	return func(a, b *api.Container) int { return cmp.Compare(value(a), value(b)) }
}

func numberColumn(name string, format func(int64) string, value func(c *api.Container) int64) containerColumn {
	return containerColumn{name, func(c *api.Container) string { return format(value(c)) }, by(value)}
}

func containerColumns() []containerColumn {
	type ct = *api.Container
	plain := func(n int64) string { return strconv.FormatInt(n, 10) }
	return []containerColumn{
		numberColumn("id", plain, func(c ct) int64 { return int64(c.ID) }),
		{"name", func(c ct) string { return c.Name }, nil},
		{"project", func(c ct) string { return cluster.ProjectName(c.Project) }, nil},
		{"host", func(c ct) string { return c.Host }, nil},
		{"state", func(c ct) string { return containerState(c.Summary()) }, nil},
		{"address", func(c ct) string { return strings.Join(c.Addresses, ",") }, compareAddresses},
		numberColumn("ram", Size, func(c ct) int64 { return c.Limits.RAM }),
		numberColumn("cpus", Cores, func(c ct) int64 { return int64(c.Limits.MilliCPU) }),
		numberColumn("disk", Size, func(c ct) int64 { return c.Limits.Disk }),
		{"storage", func(c ct) string { return cluster.StorageName(c.Storage) }, nil},
		{"template", templateName, nil},
		{"ports", func(c ct) string { return Ports(c.PublishedAt, c.Ports) }, nil},
		numberColumn("generation", plain, func(c ct) int64 { return int64(c.Generation) }),
		{"mac", func(c ct) string { return c.MAC }, by(func(c ct) string { return c.MAC })},
		numberColumn("uidbase", plain, func(c ct) int64 { return int64(c.UIDBase) }),
		numberColumn("restarts", plain, func(c ct) int64 { return int64(c.Restarted) }),
		{"features", func(c ct) string { return strings.Join(c.Features, ",") }, nil},
		{"standby", func(c ct) string { return standby(c.HA) }, nil},
		{"lag", func(c ct) string { return Lag(c.HA.LagMS) }, nil},
		{"migratable", func(c ct) string { return migratable(*c) }, nil},
		{"detail", func(c ct) string { return cmp.Or(c.Detail, c.HA.Warning) }, nil},
		{"labels", func(c ct) string { return labels(c.Labels) }, nil},
		{
			"created", func(c ct) string { return Time(c.Created) },
			func(a, b ct) int { return a.Created.Compare(b.Created) },
		},
		{"description", func(c ct) string { return c.Text }, nil},
	}
}

// ContainerColumns returns the names that ContainerTable and ContainerOrder accept.
func ContainerColumns() []string {
	return Strings(containerColumns(), func(c containerColumn) string { return c.name })
}

func findColumn(name string) (containerColumn, error) {
	name = strings.ToLower(strings.TrimSpace(name))
	own := map[string]string{
		"ctid": "id", "ip": "address", "addresses": "address", "memory": "ram", "cpu": "cpus", "image": "template",
		"status": "state", "node": "host", "publish": "ports",
	}[name]
	for _, c := range containerColumns() {
		if c.name == cmp.Or(own, name) {
			return c, nil
		}
	}
	return containerColumn{}, fmt.Errorf("unknown column %q; use one of: %s", name,
		strings.Join(ContainerColumns(), ", "))
}

// ContainerTable returns a table with exactly the named columns. It fails if a name is unknown.
func ContainerTable(cs []api.Container, names []string) (View, error) {
	v := View{Rows: make([][]string, len(cs))}
	for i := range cs {
		v.Names = append(v.Names, cluster.Qualify(cs[i].Project, cs[i].Name))
	}
	for _, name := range names {
		c, err := findColumn(name)
		if err != nil {
			return View{}, err
		}
		v.Header = append(v.Header, strings.ToUpper(c.name))
		for i := range cs {
			v.Rows[i] = append(v.Rows[i], Dash(c.text(&cs[i])))
		}
	}
	return v, nil
}

// Containers returns the default table of containers.
func Containers(cs []api.Container) View {
	usual := strings.Fields("id name host state address ram cpus template ports")
	wide := strings.Fields("generation mac uidbase restarts features standby lag migratable detail")
	v, _ := ContainerTable(cs, append(usual, wide...)) // the names are valid
	v.WideColumns = len(wide)
	v.Optional = []string{"TEMPLATE", "CPUS", "RAM"}
	return v.WithProjects()
}

// ContainerOrder returns a function that compares containers by the named columns. A name that starts with "-" reverses
// the order. It fails if a name is unknown.
func ContainerOrder(names []string) (func(a, b api.Container) int, error) {
	var keys []func(a, b *api.Container) int
	for _, name := range names {
		name, descending := strings.CutPrefix(name, "-")
		c, err := findColumn(name)
		if err != nil {
			return nil, err
		}
		keys = append(keys, func(a, b *api.Container) int {
			if descending {
				a, b = b, a
			}
			if c.compare != nil {
				return c.compare(a, b)
			}
			return compareNatural(c.text(a), c.text(b))
		})
	}
	return func(a, b api.Container) int {
		for _, compare := range keys {
			if order := compare(&a, &b); order != 0 {
				return order
			}
		}
		return 0
	}, nil
}

// compareAddresses puts containers without an address first, and IPv4 before IPv6.
func compareAddresses(a, b *api.Container) int {
	address := func(text string) netip.Addr {
		p, _ := netip.ParsePrefix(text) // an invalid one sorts first
		return p.Addr()
	}
	return slices.CompareFunc(a.Addresses, b.Addresses, func(a, b string) int { return address(a).Compare(address(b)) })
}

// compareNatural compares numbers within the texts by value, so that web-2 comes before web-10.
func compareNatural(a, b string) int {
	digits := func(s string) int { return len(s) - len(strings.TrimLeft(s, "0123456789")) }
	for a != "" && b != "" {
		i := digits(a)
		j := digits(b)
		if i == 0 || j == 0 {
			i = 1
			j = 1
		}
		if order := cmp.Or(cmp.Compare(i, j), strings.Compare(a[:i], b[:j])); order != 0 {
			return order
		}
		a = a[i:]
		b = b[j:]
	}
	return cmp.Compare(len(a), len(b))
}
