package session

import (
	"bytes"
	"context"
	"io"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

func logsCommand() *cli.Command {
	return &cli.Command{
		Name: "logs", Usage: "show a container's boot log, or the output of its application", ArgsUsage: "CT",
		Description: "The log of a busybox container is empty because its init prints nothing.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "follow", Aliases: []string{"f"}, Usage: "keep printing new log lines"},
			&cli.StringFlag{Name: "tail", Aliases: []string{"n"}, Value: "all", Usage: "start with the last `N` lines"},
			&cli.BoolFlag{Name: "raw", Usage: "keep the syslog priority prefixes, such as <30>"},
		},
		Action: command.WithClient(1,
			1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				lines, err := strconv.Atoi(strings.Replace(c.String("tail"), "all", "-1", 1))
				if err != nil || lines < -1 {
					return command.Usagef(c, "--tail: invalid number of lines %q; use for example 20, or all",
						c.String("tail"))
				}
				if c.Bool("raw") {
					return cl.TailLogs(ctx, c.Args().First(), lines, c.Bool("follow"), e.Stdout)
				}
				return plainLogs(ctx, e, cl, c.Args().First(), lines, c.Bool("follow"))
			}),
	}
}

func plainLogs(ctx context.Context, e *command.Env, cl *client.Client, ct string, lines int, follow bool) error {
	w := &priorityFilter{w: e.Stdout, lineStart: true}
	err := cl.TailLogs(ctx, ct, lines, follow, w)
	if flushed := w.flush(); err == nil {
		err = flushed
	}
	return err
}

// priorityFilter removes syslog priorities such as <30> from the start of lines.
type priorityFilter struct {
	w         io.Writer
	lineStart bool   // the next byte is a line's first
	pending   []byte // the beginning of a line that may be a priority
}

// Write buffers a possible priority prefix until a later call completes it.
func (l *priorityFilter) Write(p []byte) (int, error) {
	var out bytes.Buffer
	for _, b := range p {
		if l.lineStart {
			l.pending = append(l.pending, b)
			switch {
			case isPriority(l.pending):
				l.pending = nil
				l.lineStart = false
				continue
			case isPriorityPrefix(l.pending):
				continue
			}
			out.Write(l.pending)
			l.pending = nil
		} else {
			out.WriteByte(b)
		}
		l.lineStart = b == '\n'
	}
	if _, err := l.w.Write(out.Bytes()); err != nil {
		return 0, err
	}
	return len(p), nil
}

func (l *priorityFilter) flush() error {
	_, err := l.w.Write(l.pending)
	l.pending = nil
	return err
}

func isPriority(b []byte) bool {
	prefix, closed := bytes.CutSuffix(b, []byte(">"))
	return closed && len(prefix) > 1 && isPriorityPrefix(prefix)
}

// isPriorityPrefix reports whether b is "<" and up to three digits.
func isPriorityPrefix(b []byte) bool {
	return len(b) <= 4 && string(bytes.TrimRight(b, "0123456789")) == "<"
}
