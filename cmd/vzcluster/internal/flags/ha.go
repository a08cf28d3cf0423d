package flags

import (
	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

func haFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "ha", Usage: "keep a standby on another host, which takes over if the container's host dies; undo with --ha=false"},
		&cli.StringFlag{Name: "rpo", Usage: "with --ha, keep the standby at most `DURATION` behind (default: " + cluster.DefaultRPO.String() + ")"},
		&cli.StringFlag{Name: "max-lag", Usage: "with --ha, do not fail over by itself to a standby that is more than `DURATION` behind (default: 0, six times the RPO)"},
	}
}

// readRPO returns --rpo in milliseconds, or nil if it is not set.
func readRPO(c *cli.Context) (*int64, error) {
	if !c.IsSet("rpo") {
		return nil, nil
	}
	rpo, err := Value(c, "rpo", ParseDuration)
	if err == nil && (rpo < cluster.MinRPO || rpo > cluster.MaxRPO) {
		err = command.Usagef(c, "--rpo: invalid RPO %s; use a value from 1s to 24h", rpo)
	}
	return new(rpo.Milliseconds()), err
}

// readMaxLag returns --max-lag in milliseconds, or nil if it is not set. The server checks it against the RPO.
func readMaxLag(c *cli.Context) (*int64, error) {
	if !c.IsSet("max-lag") {
		return nil, nil
	}
	lag, err := Value(c, "max-lag", ParseDuration)
	return new(lag.Milliseconds()), err
}
