package flags

import (
	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

// Rules returns the flags that control where a container is placed and when it may be migrated.
func Rules() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "constraint", Usage: "require hosts that match `EXPR`, such as zone=a,b, zone!=a, kernel>=6.8, ssd or !ssd; none clears the list (repeatable)"},
		&cli.StringSliceFlag{Name: "affinity", Usage: "prefer or avoid hosts, as `EXPR:WEIGHT` with a weight from -100 to 100, such as group=web:-50; none clears the list (repeatable)"},
		&cli.StringFlag{Name: "group", Usage: "join the group `NAME`, which --max-per-host and --max-per-zone count"},
		&cli.IntFlag{Name: "max-per-host", Usage: "allow at most `N` containers of the group per host (0: unlimited)"},
		&cli.IntFlag{Name: "max-per-zone", Usage: "allow at most `N` containers of the group per zone (0: unlimited)"},
		&cli.IntFlag{Name: "priority", Usage: "priority `N` from -1000 to 1000; higher priorities are placed first and can displace lower ones"},
		&cli.StringFlag{Name: "preempt", Usage: "`MODE` of displacing lower priorities when nothing fits: live, offline (restart them if needed) or never"},
		&cli.StringFlag{Name: "policy", Usage: "placement `POLICY`: spread, pack or balanced (default: the cluster's)"},
		&cli.StringFlag{Name: "pin", Usage: "pin the container to `HOST`, so that plans cannot migrate it (none: unpin)"},
		&cli.StringFlag{Name: "guarantee", Usage: "guarantee `SIZE` of memory even if the host is overcommitted"},
		&cli.BoolFlag{Name: "stay", Usage: "exclude the container from automatic plans; a drain still migrates it"},
		&cli.StringFlag{Name: "max-downtime", Usage: "let plans migrate the container only if the predicted downtime is at most `DURATION`, such as 300ms (none: no limit)"},
		&cli.StringFlag{Name: "window", Usage: "let plans migrate the container only during `WINDOW` (UTC), such as \"22:00-04:00\" or \"sat,sun 22:00-04:00\" (always: any time)"},
	}
}

// ReadRules returns r with the Rules flags applied.
func ReadRules(c *cli.Context, r cluster.Rules) (cluster.Rules, error) {
	var err error
	if c.IsSet("constraint") {
		if r.Constraints, err = parseEach(c, "constraint", cluster.ParseConstraint); err != nil {
			return r, err
		}
	}
	if c.IsSet("affinity") {
		if r.Affinities, err = parseEach(c, "affinity", cluster.ParseAffinity); err != nil {
			return r, err
		}
	}
	for name, to := range map[string]*int{"max-per-host": &r.MaxPerHost, "max-per-zone": &r.MaxPerZone, "priority": &r.Priority} {
		if c.IsSet(name) {
			*to = c.Int(name)
		}
	}
	if c.IsSet("group") {
		r.Group = EmptyIfNone(c.String("group"))
	}
	if c.IsSet("policy") {
		r.Policy = cluster.Placement(EmptyIfNone(c.String("policy")))
	}
	if c.IsSet("preempt") {
		if r.Preempt = cluster.Preempt(c.String("preempt")); r.Preempt == "live" {
			r.Preempt = ""
		}
	}
	if c.IsSet("pin") {
		r.Pinned = EmptyIfNone(c.String("pin"))
	}
	if c.IsSet("stay") {
		r.Stay = c.Bool("stay")
	}
	if setsRule(c, "guarantee") {
		if r.Guarantee, err = Value(c, "guarantee", ParseSize); err != nil {
			return r, err
		}
	}
	if c.IsSet("max-downtime") {
		r.MaxDowntimeMS = 0
		if text := EmptyIfNone(c.String("max-downtime")); text != "" {
			d, err := Value(c, "max-downtime", ParseDowntime)
			if err != nil {
				return r, err
			}
			r.MaxDowntimeMS = d.Milliseconds()
		}
	}
	if c.IsSet("window") {
		r.Window, err = Value(c, "window", cluster.ParseWindow)
	}
	return r, err
}

// HasRules reports whether any of the flags is set.
func HasRules(c *cli.Context) bool {
	for _, f := range Rules() {
		if setsRule(c, f.Names()[0]) {
			return true
		}
	}
	return false
}

// setsRule reports whether a flag gives a rule a value. A delta is no value: SetRequest reads it.
func setsRule(c *cli.Context, name string) bool {
	return c.IsSet(name) && (name != "guarantee" || !api.IsDelta(c.String(name)))
}

// parseEach parses every value of a flag that may be repeated; "none" stands for none.
func parseEach[T any](c *cli.Context, name string, parse func(string) (T, error)) ([]T, error) {
	var out []T
	for _, text := range c.StringSlice(name) {
		if EmptyIfNone(text) == "" {
			continue
		}
		v, err := parse(text)
		if err != nil {
			return nil, command.Usagef(c, "--%s: %v", name, err)
		}
		out = append(out, v)
	}
	return out, nil
}

func EmptyIfNone(s string) string {
	if s == "none" {
		return ""
	}
	return s
}
