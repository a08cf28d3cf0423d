package flags

import (
	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

// Schedule returns the flags that say when a schedule runs and what it keeps. The noun is "backup" or "snapshot".
func Schedule(noun string) []cli.Flag {
	keep := func(name, periods string) cli.Flag {
		return &cli.IntFlag{
			Name: "keep-" + name, DefaultText: "none",
			Usage: "keep the newest " + noun + " in each of the last `N` " + periods + " that have one",
		}
	}
	return []cli.Flag{
		&cli.StringFlag{Name: "every", Value: "1d", Usage: "run once in each `DURATION`, such as 6h or 7d"},
		&cli.StringFlag{Name: "at", Usage: "align the runs to the time `HH:MM` in UTC (default: start now)"},
		&cli.IntFlag{Name: "keep-last", Usage: "keep the last `N` " + noun + "s", DefaultText: "none"},
		keep("hourly", "hours"), keep("daily", "days"), keep("weekly", "weeks"), keep("monthly", "months"),
		keep("yearly", "years"),
	}
}

// ScheduleRequest reads the flags of Schedule, --selector, and the name in the first argument.
func ScheduleRequest(c *cli.Context) (api.ScheduleRequest, error) {
	every, err := Value(c, "every", cluster.ParseDuration)
	if err == nil && every.Milliseconds() == 0 {
		err = command.Usagef(c, "--every: the interval must be at least one second")
	}
	return api.ScheduleRequest{
		Name: c.Args().First(), Labels: c.StringSlice("selector"), EveryMS: every.Milliseconds(), At: c.String("at"),
		Keep: cluster.Retention{
			Last: c.Int("keep-last"), Hourly: c.Int("keep-hourly"), Daily: c.Int("keep-daily"),
			Weekly: c.Int("keep-weekly"), Monthly: c.Int("keep-monthly"), Yearly: c.Int("keep-yearly"),
		},
	}, err
}
