package main

import (
	"context"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// everydayCommands times the usual commands on a Debian container. The first snapshot follows the boot at once.
func everydayCommands(ctx context.Context, b *bench, pairs int) (results []result, err error) {
	builds, err := b.builds(ctx, 1)
	if err != nil {
		return nil, err
	}
	steps := []struct {
		name, command string // only a step with a name is reported
		times         samples
	}{
		{"run", "run c --template debian-12 --wait", samples{}},
		{"snapshot-after-boot", "snapshot create c first", samples{}},
		{"", "exec c -- sleep 1", samples{}},
		{"exec", "exec c -- true", samples{}},
		{"snapshot", "snapshot create c second", samples{}},
		{"", "destroy -y -f --now c", samples{}},
	}
	for _, v := range builds {
		if err := v.importTemplate(ctx, "debian-12"); err != nil {
			return nil, err
		}
		// This container unpacks the template, and keeps it from being collected.
		if err := v.do(ctx, "run", "keeper", "--template", "debian-12", "--wait"); err != nil {
			return nil, err
		}
	}
	err = alternate(builds, pairs, func(v *build) error {
		unix.Sync()
		for _, s := range steps {
			begin := time.Now()
			if err := v.do(ctx, strings.Fields(s.command)...); err != nil {
				return err
			}
			s.times.add(v, ms(time.Since(begin)))
		}
		return nil
	})
	for _, s := range steps {
		if s.name != "" {
			results = append(results, s.times.compare("commands-"+s.name))
		}
	}
	return results, err
}
