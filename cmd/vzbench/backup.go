package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
)

// changeFiles rewrites one file in each hundred below the directory $0.
const changeFiles = `for f in "$0"/*/*00; do head -c %d /dev/urandom >"$f" || exit; done`

// backup backs up 20,000 files of 1 GiB to a new repository, alternately from a running container and with restic alone
// from a directory. It then changes 1 % of the files and repeats both.
func backup(ctx context.Context, b *bench, runs int) (_ []result, err error) {
	if err := b.up(ctx, lab.Options{}); err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("/var/tmp", "vzbench-backup-") // the hosts of a lab share this directory
	if err != nil {
		return nil, fmt.Errorf("failed to create a directory for the repositories: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	files := filepath.Join(dir, "files")
	if err := createLayer(files, b.sized(layerFiles), layerFile); err != nil {
		return nil, err
	}
	c, err := b.createWithFiles(ctx, files)
	if err != nil {
		return nil, err
	}
	if err := b.ageDirectory(ctx, files); err != nil { // restic alone reads as much
		return nil, err
	}
	var first, firstAlone, second, secondAlone, stored, read, pause []float64
	for range runs {
		ours, err := b.backUpTwice(ctx, c.ID, filepath.Join(dir, "ours"))
		if err != nil {
			return nil, err
		}
		alone, err := resticTwice(ctx, files, filepath.Join(dir, "alone"))
		if err != nil {
			return nil, err
		}
		first = append(first, ours[0].took)
		second = append(second, ours[1].took)
		firstAlone = append(firstAlone, alone[0])
		secondAlone = append(secondAlone, alone[1])
		percent := float64(b.sized(layerFiles)) * layerFile / 100
		stored = append(stored, float64(ours[1].Added)/percent)
		read = append(read, float64(ours[1].read)/percent)
		pause = append(pause, ours[0].PauseMS, ours[1].PauseMS)
		logf("backup: %+v; restic alone: %.0f ms", ours, alone)
	}
	return []result{
		compare("backup-first", first, firstAlone),
		compare("backup-second", second, secondAlone),
		absolute("backup-second-stored", "%", stored...),
		// This also counts the file system's structures and restic's own reads.
		absolute("backup-second-read", "%", read...),
		absolute("backup-pause", "ms", pause...),
	}, nil
}

// createWithFiles starts a container that has a copy of a directory in /data.
func (b *bench) createWithFiles(ctx context.Context, dir string) (api.Container, error) {
	r := b.request(b.owner, "busybox")
	r.Limits.RAM = 2 << 30
	r.Limits.Disk = 4 << 30
	c, err := b.create(ctx, r)
	if err != nil {
		return c, err
	}
	if err := b.age(ctx, b.ours, strconv.Itoa(c.ID), "/"); err != nil {
		return c, err
	}
	tar := exec.CommandContext(ctx, "tar", "-C", dir, "-c", ".")
	archive, err := tar.StdoutPipe()
	if err == nil {
		err = tar.Start()
	}
	if err != nil {
		return c, err
	}
	_, err = b.ours.in(c.ID)(ctx, archive, "sh", "-c", "mkdir /data && tar -C /data -x && sync")
	archive.Close()
	return c, errors.Join(err, tar.Wait())
}

type measuredBackup struct {
	cluster.BackupResult
	took float64 // ms
	read int64   // bytes that the agent and restic have read, from any file or pipe
}

func (b *bench) backUpTwice(ctx context.Context, id int, repository string) (m [2]measuredBackup, err error) {
	backups := b.client().Backups()
	if _, err := backups.AddTarget(ctx, api.BackupTargetRequest{Name: "bench", URL: repository}); err != nil {
		return m, err
	}
	defer func() { err = errors.Join(err, backups.DeleteTarget(ctx, "bench"), os.RemoveAll(repository)) }()
	if m[0], err = b.backUp(ctx, id); err != nil {
		return m, err
	}
	if _, err := b.ours.in(id)(ctx, nil, "sh", "-c", fmt.Sprintf(changeFiles, layerFile), "/data"); err != nil {
		return m, err
	}
	m[1], err = b.backUp(ctx, id)
	return m, err
}

func (b *bench) backUp(ctx context.Context, id int) (m measuredBackup, err error) {
	agent, err := b.lab.AgentPID(b.owner)
	if err != nil {
		return m, err
	}
	unix.Sync()
	before, err := bytesRead(agent)
	if err != nil {
		return m, err
	}
	begin := time.Now()
	op, err := b.client().Backups().Create(ctx, api.BackupRequest{Containers: []string{strconv.Itoa(id)}})
	if err == nil {
		op, err = b.finish(ctx, op)
	}
	if err != nil {
		return m, err
	}
	m = measuredBackup{BackupResult: op.Backup.Result, took: ms(time.Since(begin))}
	after, err := bytesRead(agent)
	m.read = after - before
	return m, err
}

// bytesRead returns what a process and its exited children have read with system calls.
func bytesRead(pid int) (n int64, err error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	if err == nil {
		_, err = fmt.Sscanf(string(text), "rchar: %d", &n)
	}
	return n, err
}

// resticTwice returns the times of the two backups in ms.
func resticTwice(ctx context.Context, files, dir string) (took [2]float64, err error) {
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	restic := config.FindProgram("restic")
	run := func(args ...string) (float64, error) {
		unix.Sync()
		cmd := exec.CommandContext(ctx, args[0], args[1:]...)
		cmd.Env = append(os.Environ(), "RESTIC_REPOSITORY="+dir+"/repository", "RESTIC_CACHE_DIR="+dir+"/cache",
			"RESTIC_PASSWORD=bench")
		begin := time.Now()
		if out, err := cmd.CombinedOutput(); err != nil {
			return 0, fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, out)
		}
		return ms(time.Since(begin)), nil
	}
	if _, err = run(restic, "init"); err == nil {
		took[0], err = run(restic, "backup", files)
	}
	if err == nil {
		_, err = run("sh", "-c", fmt.Sprintf(changeFiles, layerFile), files)
	}
	if err == nil {
		took[1], err = run(restic, "backup", files)
	}
	return took, err
}
