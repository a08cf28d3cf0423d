package flags

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

// limitFlag is a flag of create and set that changes one limit.
type limitFlag struct {
	name, usage string
	read        func(c *cli.Context, name string, r *api.SetRequest) error
}

func limitFlags() []limitFlag {
	return []limitFlag{
		{"ram", "limit memory to `SIZE`, such as 512M or 2G", size(func(r *api.SetRequest) (**int64, *int64) { return &r.RAM, &r.Delta.RAM })},
		{"swap", "allow `SIZE` of swap in addition to --ram", size(func(r *api.SetRequest) (**int64, *int64) { return &r.Swap, &r.Delta.Swap })},
		{"ram-soft", "reclaim memory above `SIZE` (0: off)", size(func(r *api.SetRequest) (**int64, *int64) { return &r.SoftRAM, &r.Delta.SoftRAM })},
		{"cpus", "limit CPU time to `CORES`, such as 2 or 0.5 (0: unlimited, nothing reserved)", into(ParseCPUs, func(r *api.SetRequest) **int64 { return &r.MilliCPU })},
		{"cpuunits", "relative CPU `WEIGHT` (1024 is normal)", into(parseWeight, func(r *api.SetRequest) **int64 { return &r.CPUUnits })},
		{"cpu-count", "show `N` CPUs in the container (0: as many as --cpus needs)", into(parseCount, func(r *api.SetRequest) **int64 { return &r.CPUCount })},
		{"cpu-mask", "run only on the CPUs in `LIST`, such as 0-3,8 (all: every CPU; none: the host chooses)", into(parseList, func(r *api.SetRequest) **string { return &r.CPUMask })},
		{"numa", "use memory and CPUs of the NUMA nodes in `LIST` (none: any node)", into(parseList, func(r *api.SetRequest) **string { return &r.NUMANodes })},
		{"pids", "allow at most `N` processes and threads (0: unlimited)", into(parseCount, func(r *api.SetRequest) **int64 { return &r.PIDs })},
		{"disk", "limit the container's private layer to `SIZE` and reserve that space (0: up to 1T, not reserved)", size(func(r *api.SetRequest) (**int64, *int64) { return &r.Disk, &r.Delta.Disk })},
		{"inodes", "allow about `N` files in the private layer; the first start fixes their ratio to --disk (0: one per 8K of --disk)", into(parseCount, func(r *api.SetRequest) **int64 { return &r.Files })},
		{"disk-soft", "record an event when the private layer exceeds `SIZE` (0: off)", size(func(r *api.SetRequest) (**int64, *int64) { return &r.SoftDisk, &r.Delta.SoftDisk })},
		{"inodes-soft", "record an event when the private layer has more than `N` files (0: off)", into(parseCount, func(r *api.SetRequest) **int64 { return &r.SoftFiles })},
		{"open-files-soft", "record an event when more than `N` files are open (0: off)", into(parseCount, func(r *api.SetRequest) **int64 { return &r.SoftOpenFiles })},
		{"sockets-soft", "record an event when more than `N` sockets are open (0: off)", into(parseCount, func(r *api.SetRequest) **int64 { return &r.SoftSockets })},
		{"io-weight", "relative I/O `WEIGHT` from 1 to 1000 (100 is normal)", into(parseCount, func(r *api.SetRequest) **int64 { return &r.IOWeight })},
		{"read-rate", "limit disk reads to `SIZE` per second (0: unlimited)", size(func(r *api.SetRequest) (**int64, *int64) { return &r.ReadRate, &r.Delta.ReadRate })},
		{"write-rate", "limit disk writes to `SIZE` per second (0: unlimited)", size(func(r *api.SetRequest) (**int64, *int64) { return &r.WriteRate, &r.Delta.WriteRate })},
		{"read-iops", "limit disk reads to `N` operations per second (0: unlimited)", into(parseCount, func(r *api.SetRequest) **int64 { return &r.ReadIOPS })},
		{"write-iops", "limit disk writes to `N` operations per second (0: unlimited)", into(parseCount, func(r *api.SetRequest) **int64 { return &r.WriteIOPS })},
		{"net-in", "limit incoming traffic to `RATE`, such as 100mbit, or 12M for bytes per second (0: unlimited)", into(api.ParseRate, func(r *api.SetRequest) **cluster.BitRate { return &r.NetIn })},
		{"net-out", "limit outgoing traffic to `RATE` (0: unlimited)", into(api.ParseRate, func(r *api.SetRequest) **cluster.BitRate { return &r.NetOut })},
	}
}

// into returns a function that parses a flag into a field of the request.
func into[T any](parse func(string) (T, error), field func(*api.SetRequest) **T) func(*cli.Context, string, *api.SetRequest) error {
	return func(c *cli.Context, name string, r *api.SetRequest) error {
		v, err := Value(c, name, parse)
		if err == nil {
			*field(r) = &v
		}
		return err
	}
}

// size is like into for a size, which may be a delta.
func size(fields func(*api.SetRequest) (value **int64, delta *int64)) func(*cli.Context, string, *api.SetRequest) error {
	return func(c *cli.Context, name string, r *api.SetRequest) (err error) {
		value, delta := fields(r)
		*value, *delta, err = SizeChange(c, name)
		return err
	}
}

// Limits returns the limit flags, optionally with the defaults of a new container.
func Limits(usual bool) (flags []cli.Flag) {
	d := api.DefaultLimits()
	defaults := map[string]string{
		"ram": fmt.Sprintf("%dM", d.RAM>>20), "swap": fmt.Sprint(d.Swap), "cpus": fmt.Sprint(float64(d.MilliCPU) / 1000),
		"cpuunits": fmt.Sprint(d.CPUUnits), "pids": fmt.Sprint(d.PIDs), "disk": fmt.Sprintf("%dG", d.Disk>>30),
	}
	for _, f := range limitFlags() {
		flag := &cli.StringFlag{Name: f.name, Usage: f.usage}
		if usual {
			flag.Value = defaults[f.name]
		}
		flags = append(flags, flag)
	}
	return flags
}

// readLimitChanges parses the limit flags that are set into r.
func readLimitChanges(c *cli.Context, r *api.SetRequest) error {
	for _, f := range limitFlags() {
		if c.IsSet(f.name) {
			if err := f.read(c, f.name, r); err != nil {
				return err
			}
		}
	}
	return nil
}

// ReadLimits returns the limits of a new container.
func ReadLimits(c *cli.Context) (cluster.Limits, error) {
	return ReadLimitsOver(c, api.DefaultLimits())
}

// ReadLimitsOver is like ReadLimits, but takes the limits that no flag sets from base.
func ReadLimitsOver(c *cli.Context, base cluster.Limits) (cluster.Limits, error) {
	var r api.SetRequest
	err := readLimitChanges(c, &r)
	if err == nil && (r.Delta != api.SizeDeltas{} || api.IsDelta(c.String("guarantee"))) {
		err = command.Usagef(c, "a new container has no size to add to or subtract from; give sizes without + or -")
	}
	return r.LimitsOver(base), err
}
