package network

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
)

func captureCommand() *cli.Command {
	return &cli.Command{
		Name: "capture", Usage: "write a container's network traffic to a pcap file", ArgsUsage: "CT FILE",
		Description: `The container's host records what the container receives and what it sends, including what its
firewall then drops. The capture lasts until Ctrl-C, also across restarts, and fails when the
container migrates. FILE must not exist. Use - for standard output.

Examples:
  vzcluster capture web web.pcap --duration 10m
  vzcluster capture web - | tcpdump -n -r -`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "nic", Value: "eth0", Usage: "capture the interface `NAME`"},
			&cli.StringFlag{Name: "duration", Usage: "end after `DURATION`, such as 30s or 7d"},
			&cli.StringFlag{Name: "max-size", Value: "1G", Usage: "fail before the file exceeds `SIZE`"},
		},
		Action: command.WithClient(2, 2, capture),
	}
}

func capture(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) (err error) {
	file := &pcapWriter{to: e.Stdout}
	if file.limit, err = flags.Value(c, "max-size", cluster.ParseSize); err != nil {
		return err
	}
	if file.limit <= 0 {
		return command.Usagef(c, "--max-size must be more than 0")
	}
	var duration time.Duration
	if c.IsSet("duration") {
		if duration, err = flags.Value(c, "duration", cluster.ParseDuration); err != nil {
			return err
		}
	}
	name := c.Args().Get(1)
	if name == "-" && e.IsTerminal(e.Stdout) {
		return command.Usagef(c, "cannot write a pcap file to a terminal; name a file, or pipe it to 'tcpdump -r -'")
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := cl.Capture(ctx, c.Args().First(), c.String("nic"))
	if err != nil {
		return err
	}
	defer stream.Close()
	if name != "-" {
		created, failed := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if errors.Is(failed, fs.ErrExist) {
			return api.Errorf(api.CodeConflict, "choose another name, or delete it", "%s already exists", name)
		} else if failed != nil {
			return failed
		}
		defer func() { err = errors.Join(err, created.Close()) }()
		file.to = created
	}
	if duration > 0 {
		defer time.AfterFunc(duration, cancel).Stop()
	}
	e.Progressf("capturing %s of %s", c.String("nic"), c.Args().First())
	err = file.copyFrom(ctx, stream)
	e.Progressf("frames captured: %d, lost: %d", file.frames, file.lost)
	return err
}

// pcapWriter writes a file in the format of pcap-savefile(5). The file is complete after each write.
type pcapWriter struct {
	to           io.Writer
	size, limit  int64 // bytes
	frames, lost int
}

// copyFrom writes the whole file. It returns nil if the stream has ended because of ctx.
func (p *pcapWriter) copyFrom(ctx context.Context, stream *client.Capture) error {
	const magic, version, ethernet = 0xa1b2c3d4, 4<<16 | 2, 1
	if err := p.write(nil, magic, version, 0, 0, api.MaxFrameBytes, ethernet); err != nil {
		return err
	}
	for {
		frame, err := stream.Next()
		if err != nil && ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
		if frame.Lost > 0 {
			p.lost += frame.Lost
			continue
		}
		seconds := uint32(frame.At.Unix())
		microseconds := uint32(frame.At.Nanosecond() / 1000)
		err = p.write(frame.Data, seconds, microseconds, uint32(len(frame.Data)), uint32(frame.Length))
		if err != nil {
			return err
		}
		p.frames++
	}
}

func (p *pcapWriter) write(data []byte, header ...uint32) error {
	var record []byte
	for _, word := range header {
		record = binary.LittleEndian.AppendUint32(record, word)
	}
	record = append(record, data...)
	p.size += int64(len(record))
	if p.size > p.limit {
		return api.Errorf(api.CodeFailed, "start another one, or raise --max-size",
			"the capture has ended at its limit of %s", cluster.Bytes(p.limit))
	}
	if _, err := p.to.Write(record); err != nil {
		return fmt.Errorf("failed to write the capture: %w", err)
	}
	return nil
}
