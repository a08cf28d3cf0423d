package vzctl

import (
	"context"
	"slices"
	"strconv"

	"github.com/vzcluster/vzcluster/agent/api"
)

// Traffic classes, as numbered by vznetstat. Class 1 is all traffic that is in no other class.
const (
	classOutside = 1
	classLocal   = 2
)

// vznetstat prints the network traffic of the running containers, by class.
func vznetstat(ctx context.Context, t *tool, args []string) error {
	var ct, class string
	var help, v4, v6 bool
	options := []option{
		stringOption("veid", &ct), stringOption("class", &class), flag("help", &help), flag("4", &v4), flag("6", &v6),
	}
	options[0].short = 'v'
	options[1].short = 'c'
	rest, err := parse(args, options)
	switch {
	case err != nil:
		return fail(1, "%v", err)
	case help || len(rest) > 0:
		return fail(1,
			"Usage: vznetstat [-v <ctid | name>] [-c <class>]\nClass %d is external traffic, and class %d is local "+
				"traffic.", classOutside, classLocal)
	case v4 || v6:
		return fail(1, "-4 and -6 are not supported: IPv4 and IPv6 are counted together")
	case class != "" && class != strconv.Itoa(classOutside) && class != strconv.Itoa(classLocal):
		return fail(1, "There is no class %s; use %d for external traffic or %d for local traffic", class, classOutside,
			classLocal)
	}
	cl, err := t.client()
	if err != nil {
		return err
	}
	all, err := cl.Stats(ctx)
	if err != nil {
		return classify(err, codeSystem)
	}
	if ct != "" {
		all = slices.DeleteFunc(all,
			func(s api.Stats) bool { return !slices.Contains(cl.Refs(s.ID, s.Project, s.Name), ct) })
		if len(all) == 0 {
			return fail(codeNotRunning, "Container %s is not running", ct)
		}
	}
	t.printf("%-10s %-9s %15s %15s %15s %15s", "CTID", "Net.Class", "Input(bytes)", "Input(pkts)", "Output(bytes)",
		"Output(pkts)")
	for _, s := range all {
		for _, r := range []struct {
			class                int
			in, inP, out, outPkt int64
		}{
			{
				classOutside, s.Traffic.OutsideIn, s.Traffic.OutsideInPackets, s.Traffic.OutsideOut,
				s.Traffic.OutsideOutPackets,
			},
			{classLocal, s.Traffic.LocalIn, s.Traffic.LocalInPackets, s.Traffic.LocalOut, s.Traffic.LocalOutPackets},
		} {
			if class == "" || class == strconv.Itoa(r.class) {
				t.printf("%-10d %-9d %15d %15d %15d %15d", s.ID, r.class, r.in, r.inP, r.out, r.outPkt)
			}
		}
	}
	return nil
}
