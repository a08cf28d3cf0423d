package simulator

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/scheduler/simulate"
)

func simulateCommand() *cli.Command {
	return &cli.Command{
		Name: "simulate", Usage: "run the scheduler offline on CSV files of hosts and containers", ArgsUsage: " ",
		Description: `--plan selects the simulation:
  place        place the containers in file order
  replay       replay the containers' arrivals and departures, and with --usage their use
  consolidate  free hosts, starting from the host column or from the --placement file

The command writes only the files that --moves and --placement name. The file formats are
described in docs/simulate.md.

Example:
  vzcluster simulate --hosts H.csv --containers C.csv --policy pack --placement P.csv`,
		Flags: []cli.Flag{
			&cli.StringFlag{
				Name:     "hosts",
				Usage:    "read hosts from `FILE`: name,cpu_milli,memory_mib[,disk_mib][,zone][,watts][,cpu_class]",
				Required: true,
			},
			&cli.StringFlag{
				Name: "containers",
				Usage: "read containers from `FILE`: name,cpu_milli,memory_mib; " +
					"optional columns are disk_mib, group, max_per_host, host, arrive_s and depart_s", Required: true,
			},
			&cli.StringFlag{
				Name: "plan", Usage: "`KIND` of simulation: " + strings.Join(simulate.Plans(), ", "),
				Value: simulate.Place,
			},
			&cli.StringFlag{
				Name: "policy", Usage: "placement `POLICY`: spread, pack or balanced", Value: string(cluster.Pack),
			},
			&cli.StringFlag{
				Name: "usage",
				Usage: "with replay: reserve by demand, consolidate and relieve hosts according to the use in " +
					"`FILE`: time_s,container,cpu_milli,memory_mib",
			},
			&cli.StringFlag{
				Name:  "link-speed",
				Usage: "let migrations copy memory and disks at `RATE`, such as 1gbit (default: no time)",
			},
			&cli.StringFlag{
				Name: "disk", Usage: "with --link-speed: `SIZE` of the files of a container without disk_mib",
			},
			&cli.Uint64Flag{Name: "seed", Usage: "break ties between hosts with the random seed `N` (0: by name)"},
			&cli.IntFlag{Name: "max-moves", Usage: "allow at most `N` migrations (0: unlimited)"},
			&cli.Float64Flag{Name: "moves-per-arrival", Usage: "with replay: allow `FRACTION` migrations per arrival"},
			&cli.StringFlag{Name: "moves", Usage: "write the migrations to `FILE`: step,container,from,to[,time_s]"},
			&cli.StringFlag{
				Name: "placement", Usage: "write container,host to `FILE`; consolidate reads the file instead",
			},
		},
		Action: command.WithEnv(0, 0, func(e *command.Env, c *cli.Context) error {
			r, err := run(e, c)
			if err != nil {
				return err
			}
			if err := e.Show(c, r, resultView(r)); err != nil {
				return err
			}
			if r.Unplaced > 0 {
				return command.ExitCode(api.CodeNoFit.Exit())
			}
			return nil
		}),
	}
}

// run reads the input files and simulates. It writes the output files only after success.
func run(e *command.Env, c *cli.Context) (*simulate.Result, error) {
	o := simulate.Options{
		Plan: c.String("plan"), Policy: cluster.Placement(c.String("policy")), Seed: c.Uint64("seed"),
		MaxMoves: c.Int("max-moves"), MovesPerArrival: c.Float64("moves-per-arrival"),
	}
	finite := !math.IsNaN(o.MovesPerArrival) && !math.IsInf(o.MovesPerArrival, 0)
	switch {
	case !slices.Contains(simulate.Plans(), o.Plan):
		return nil, command.Usagef(c, "--plan: invalid plan %q; use one of: %s", o.Plan,
			strings.Join(simulate.Plans(), ", "))
	case !slices.Contains(cluster.Placements(), o.Policy):
		return nil, command.Usagef(c, "--policy: invalid policy %q; use spread, pack or balanced", o.Policy)
	case o.MaxMoves < 0 || o.MovesPerArrival < 0 || !finite:
		return nil, command.Usagef(c, "--max-moves and --moves-per-arrival must be finite and not negative")
	case c.IsSet("usage") && o.Plan != simulate.Replay:
		return nil, command.Usagef(c, "--usage needs --plan replay")
	case c.IsSet("usage") && (o.MaxMoves > 0 || o.MovesPerArrival > 0):
		return nil, command.Usagef(c, "--usage cannot be combined with --max-moves or --moves-per-arrival")
	}
	if err := readCosts(c, &o); err != nil {
		return nil, err
	}
	hosts, err := readFile(c.String("hosts"), simulate.ReadHosts)
	if err != nil {
		return nil, err
	}
	containers, err := readFile(c.String("containers"), simulate.ReadContainers)
	if err != nil {
		return nil, err
	}
	if c.IsSet("usage") {
		o.Usage, err = readFile(c.String("usage"), func(name string, r io.Reader) (*simulate.Usage, error) {
			return simulate.ReadUsage(name, r, containers)
		})
		if err != nil {
			return nil, err
		}
	}
	start := o.Plan == simulate.Consolidate && c.IsSet("placement")
	if start {
		_, err := readFile(c.String("placement"), func(name string, r io.Reader) (struct{}, error) {
			return struct{}{}, simulate.ReadPlacement(name, r, hosts, containers)
		})
		if err != nil {
			return nil, err
		}
	}
	r, err := simulate.Run(hosts, containers, o)
	if err != nil {
		return nil, asUsageError(err)
	}
	if err := writeFile(c.String("moves"), r.WriteMoves); err != nil || start {
		return r, err
	}
	return r, writeFile(c.String("placement"), r.WritePlacement)
}

// readCosts reads --link-speed and --disk.
func readCosts(c *cli.Context, o *simulate.Options) (err error) {
	if !c.IsSet("link-speed") && !c.IsSet("disk") {
		return nil
	}
	if o.LinkSpeed, err = cluster.ParseRate(c.String("link-speed")); err != nil || o.LinkSpeed < 1000 {
		return command.Usagef(c, "--link-speed must be a rate such as 1gbit, and --disk needs it")
	}
	if o.Disk, err = cluster.ParseSize(cmp.Or(c.String("disk"), "0")); err != nil {
		return command.Usagef(c, "--disk: %v", err)
	}
	return nil
}

// asUsageError converts invalid input to a usage error.
func asUsageError(err error) error {
	if errors.Is(err, cluster.ErrInvalid) {
		return api.Errorf(api.CodeUsage, "", "%v", err)
	}
	return err
}

func readFile[T any](name string, read func(string, io.Reader) (T, error)) (T, error) {
	var none T
	f, err := os.Open(name)
	if err != nil {
		return none, api.Errorf(api.CodeUsage, "", "%v", err)
	}
	defer f.Close()
	v, err := read(name, f)
	return v, asUsageError(err)
}

// writeFile writes a file atomically. It does nothing if name is empty.
func writeFile(name string, write func(io.Writer) error) error {
	if name == "" {
		return nil
	}
	if err := atomicfile.Write(name, 0o644, write); err != nil {
		return fmt.Errorf("failed to write %s: %w", name, err)
	}
	return nil
}

func resultView(r *simulate.Result) view.View {
	row := func(name, value string) []string { return []string{name, value} }
	v := view.View{Header: []string{"METRIC", "VALUE"}, Names: []string{strconv.Itoa(r.HostsUsed)}, Rows: [][]string{
		row("hosts used", strconv.Itoa(r.HostsUsed)), row("placed", strconv.Itoa(r.Placed)),
		row("unplaced", strconv.Itoa(r.Unplaced)),
		row("moves", strconv.Itoa(r.Moves)), row("host seconds", strconv.FormatInt(r.HostSeconds, 10)),
		row("lower bound", strconv.FormatInt(r.LowerBound, 10)), row("seconds", fmt.Sprintf("%.3f", r.Seconds)),
		row("placements/s", fmt.Sprintf("%.0f", r.PerSecond)),
	}}
	if u := r.UsageResult; u != nil {
		v.Rows = append(v.Rows, row("mean hosts", fmt.Sprintf("%.2f", u.MeanHosts)),
			row("overloaded percent", fmt.Sprintf("%.3f", u.OverloadedPercent)),
			row("moves per container and day", fmt.Sprintf("%.3f", u.MovesPerContainerDay)),
			row("demand changes per container and day", fmt.Sprintf("%.2f", u.ChangesPerContainerDay)))
	}
	if r.MoveSeconds > 0 {
		v.Rows = append(v.Rows, row("data moved", cluster.Bytes(r.MoveBytes)),
			row("move seconds", fmt.Sprintf("%.0f", r.MoveSeconds)))
	}
	if r.Watts > 0 {
		v.Rows = append(v.Rows, row("watts", strconv.FormatInt(r.Watts, 10)),
			row("watt seconds", strconv.FormatInt(r.WattSeconds, 10)))
	}
	return v
}
