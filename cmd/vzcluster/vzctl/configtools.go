package vzctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
)

// Exit codes of vzsplit, vzcfgscale and vzcfgvalidate.
const (
	codeToolFailed = 1
	codeInvalid    = 2 // the configuration is invalid
)

// vzsplit writes a configuration that divides a host among a number of containers.
func vzsplit(ctx context.Context, t *tool, args []string) error {
	var count, swap int64
	var name, host string
	rest, err := parse(args, []option{
		{name: "n", value: true, set: func(v string) (err error) { count, err = parseNumber(v, 1, 1<<20); return err }},
		{name: "s", value: true, set: func(v string) (err error) { swap, err = parseSize(v, 1<<10); return err }},
		stringOption("f", &name), stringOption("host", &host),
	})
	valid := count != 0 && len(rest) == 0 && !strings.Contains(name, "/")
	if err != nil || !valid {
		return usageError(err, "vzsplit -n <containers> [-f <sample name>] [-s <total swap, KiB>]\n   [--host <name>]")
	}
	h, err := t.smallestHost(ctx, host)
	if err != nil {
		return err
	}
	free := h.Capacity.Sub(h.Reserve)
	conf := fmt.Sprintf("# One of %d containers that fill "+
		"%s.\nPHYSPAGES=\"0:%d\"\nSWAPPAGES=\"0:%d\"\nDISKSPACE=\"%d\"\nCPUUNITS=\"1000\"\n",
		count, h.Name, free.RAM/count/page, swap/count/page, free.Disk/count>>10)
	if name != "" {
		name = filepath.Join(sampleDir, "ve-"+name+".conf-sample")
	}
	return t.writeConfig(conf, name)
}

// smallestHost returns the named host, or the host with the least memory if name is empty.
func (t *tool) smallestHost(ctx context.Context, name string) (api.Host, error) {
	cl, err := t.client()
	if err != nil {
		return api.Host{}, err
	}
	hosts, err := cl.Hosts(ctx)
	if err != nil {
		return api.Host{}, fail(codeToolFailed, "%v", err)
	}
	if hosts = slices.DeleteFunc(hosts,
		func(h api.Host) bool { return name != "" && h.Name != name }); len(hosts) == 0 {
		return api.Host{}, fail(codeToolFailed, "There is no host %s; list the hosts with `vzcluster host ls`", name)
	}
	return slices.MinFunc(hosts, func(a, b api.Host) int {
		return cmp.Compare(a.Capacity.RAM-a.Reserve.RAM, b.Capacity.RAM-b.Reserve.RAM)
	}), nil
}

// vzcfgscale writes a configuration with its limits multiplied. Other lines are unchanged.
func vzcfgscale(_ context.Context, t *tool, args []string) error {
	var to string
	by := map[string]float64{}
	options := []option{stringOption("o", &to)}
	for _, group := range []string{"a", "c", "d", "u"} {
		options = append(options, option{name: group, value: true, set: func(v string) (err error) {
			by[group], err = strconv.ParseFloat(v, 64)
			inRange := by[group] > 0 && by[group] <= 1000 // false for NaN
			if err != nil || !inRange {
				return fmt.Errorf("the factor must be above 0 and at most 1000, not %s", v)
			}
			return nil
		}})
	}
	rest, err := parse(args, options)
	if err != nil || len(rest) != 1 || len(by) == 0 {
		return usageError(err,
			"vzcfgscale [-a <factor for all>] [-c <CPU factor>] [-d <disk factor>]\n   [-u <memory and process "+
				"factor>] [-o <new file>] <file>")
	}
	conf, err := os.ReadFile(rest[0])
	if err != nil {
		return fail(codeToolFailed, "%v", err)
	}
	var out strings.Builder
	for line := range strings.Lines(string(conf)) {
		out.WriteString(scaleLine(line, by))
	}
	return t.writeConfig(out.String(), to)
}

// scaleLine multiplies the value in a configuration line by the factor of its group.
func scaleLine(line string, by map[string]float64) string {
	key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
	amount, known := map[string]struct {
		group string
		unit  int64
	}{
		"CPUUNITS": {"c", 1}, "CPULIMIT": {"c", 1}, "CPUS": {"c", 1}, "DISKSPACE": {"d", 1 << 10},
		"DISKINODES": {"d", 1},
		"RAM":        {"u", 1}, "SWAP": {"u", 1}, "PHYSPAGES": {"u", page}, "SWAPPAGES": {"u", page},
		"PRIVVMPAGES": {"u", page}, "NUMPROC": {"u", 1}, "NUMFILE": {"u", 1},
	}[key]
	factor := cmp.Or(by[amount.group], by["a"])
	if !known || factor == 0 {
		return line
	}
	parts := strings.Split(strings.Trim(value, `"'%`), ":")
	for i, part := range parts {
		if unlimitedInFile(part) {
			continue
		}
		// Otherwise validate rejects it.
		if n, err := parseSize(part, amount.unit); err == nil && n > 0 {
			parts[i] = fmt.Sprintf("%.0f", max(1, float64(n)*factor/float64(amount.unit)))
		}
	}
	return fmt.Sprintf("%s=%q\n", key, strings.Join(parts, ":"))
}

// vzcfgvalidate checks a configuration and warns about ignored keys.
func vzcfgvalidate(_ context.Context, t *tool, args []string) error {
	rest, err := parse(args, nil)
	if err != nil || len(rest) != 1 {
		return usageError(err, "vzcfgvalidate <file>")
	}
	conf, err := os.ReadFile(rest[0])
	if err != nil {
		return fail(codeToolFailed, "%v", err)
	}
	if err := t.validate(string(conf)); err != nil {
		return err
	}
	t.printf("Validation completed: success")
	return nil
}

func (t *tool) validate(conf string) error {
	p, err := readConfig(conf)
	t.warnAll(p.warnings)
	if err == nil {
		err = p.checkLimits()
	}
	if err != nil {
		return fail(codeInvalid, "Error: %v", err)
	}
	return nil
}

// writeConfig validates a configuration and writes it to a new file, or to stdout if file is empty.
func (t *tool) writeConfig(conf, file string) error {
	if err := t.validate(conf); err != nil {
		return err
	}
	if file == "" {
		_, err := io.WriteString(t.Stdout, conf)
		return err
	}
	_ = os.MkdirAll(filepath.Dir(file), 0o755) // OpenFile reports any problem
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return fail(codeToolFailed, "%v; choose another name", err)
	}
	_, err = f.WriteString(conf)
	if err := errors.Join(err, f.Close()); err != nil {
		return fail(codeToolFailed, "%v", errors.Join(err, os.Remove(file)))
	}
	t.printf("Config %s was created", file)
	return nil
}

func usageError(why error, usage string) error {
	return fail(codeToolFailed, "%v", errors.Join(why, errors.New("Usage: "+usage)))
}
