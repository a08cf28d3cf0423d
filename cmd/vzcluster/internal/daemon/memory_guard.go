package daemon

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/migrate/memory"
	"github.com/vzcluster/vzcluster/runtime/cgroup"
)

// memoryGuardCommand is started by the agent while a container's memory is incomplete after a post-copy migration.
func memoryGuardCommand() *cli.Command {
	return &cli.Command{
		Name: "memory-guard", Hidden: true, ArgsUsage: "CGROUP CTID",
		Action: func(c *cli.Context) error {
			id, err := strconv.Atoi(c.Args().Get(1))
			if err != nil {
				return fmt.Errorf("invalid CTID: %w", err)
			}
			groups, err := cgroup.New(cgroup.Config{Parent: c.Args().First()})
			if err != nil {
				return err
			}
			return memory.RunGuard(func() error { return killContainer(groups, id) })
		},
	}
}

// killAttempts limits the attempts to kill a container. Its processes block on missing pages meanwhile.
const killAttempts = 100

func killContainer(groups *cgroup.Manager, id int) error {
	var failed error
	for range killAttempts {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		err := groups.KillAll(ctx, id)
		cancel()
		if err == nil {
			return nil
		}
		fmt.Fprintln(os.Stderr, err)
		failed = err
	}
	return errors.Join(errors.New("failed to kill a container with incomplete memory"), failed)
}
