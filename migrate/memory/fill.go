package memory

import (
	"context"
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// fillShare is how many pages one thread fills; processes with more are filled by several.
const fillShare = 2 << 8

// workers is how many threads work beside a CRIU that restores: it needs processors, too.
func workers() int { return max(1, runtime.NumCPU()/2) }

// Fill writes what Split has kept from CRIU into the restored processes, none of which may run before it returns.
func (Filler) Fill(ctx context.Context, images string, pids []int) error {
	dir, err := os.OpenRoot(images)
	if err != nil {
		return fmt.Errorf("fill memory: %w", err)
	}
	defer dir.Close()
	plans, err := planned(dir)
	if err != nil {
		return err
	}
	here := map[int]int{}
	for _, pid := range pids {
		if inside, err := insidePID(pid); err == nil {
			here[inside] = pid
		}
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(runtime.NumCPU()) // CRIU has little left to do, and comes first
	for _, pid := range plans {
		if here[pid] == 0 {
			return fmt.Errorf("fill memory: process %d was not restored", pid)
		}
		if err := fillProcess(ctx, group, dir, pid, here[pid]); err != nil {
			return err
		}
	}
	if err := group.Wait(); err != nil {
		return fmt.Errorf("fill memory: %w", err)
	}
	return filled(dir)
}

func fillProcess(ctx context.Context, group *errgroup.Group, dir *os.Root, inside, pid int) error {
	number, fill, err := readPlan(dir, inside)
	if err != nil {
		return err
	}
	for _, share := range shares(fill) {
		group.Go(func() error {
			in, err := dir.Open(fmt.Sprintf("pages-%d.img", number))
			if err != nil {
				return err
			}
			defer in.Close()
			return fillRuns(ctx, in, pid, share)
		})
	}
	return nil
}

// shares divides runs, long ones too, into parts of fillShare pages.
func shares(fill []run) (all [][]run) {
	room := uint32(0)
	for _, r := range fill {
		for r.n > 0 {
			if room == 0 {
				all, room = append(all, nil), fillShare
			}
			part := r
			part.n = min(r.n, room)
			all[len(all)-1] = append(all[len(all)-1], part)
			r.page, r.at, r.n, room = r.page+uint64(part.n), r.at+part.n, r.n-part.n, room-part.n
		}
	}
	return all
}

// fillRuns writes runs of pages into a process, as many at once as lie close to each other in the file.
func fillRuns(ctx context.Context, in *os.File, pid int, fill []run) error {
	buf := takeBuffer()
	defer buf.giveBack()
	var local []unix.Iovec
	var remote []unix.RemoteIovec
	for len(fill) > 0 {
		if err := ctx.Err(); err != nil {
			return err
		}
		first := fill[0].at
		local, remote = local[:0], remote[:0]
		size, end := 0, first
		for len(fill) > 0 && fill[0].at >= first && fill[0].at < first+maxRun && len(local) < maxRun {
			r := &fill[0]
			n := min(r.n, first+maxRun-r.at)
			v := unix.Iovec{Base: &buf[int(r.at-first)*PageSize]}
			v.SetLen(int(n) * PageSize)
			local = append(local, v)
			remote = append(remote, unix.RemoteIovec{Base: uintptr(r.page * PageSize), Len: int(n) * PageSize})
			size, end = size+int(n)*PageSize, r.at+n
			if r.n -= n; r.n == 0 {
				fill = fill[1:]
			} else {
				r.page, r.at = r.page+uint64(n), r.at+n
			}
		}
		if err := readPages(in, first, buf[:int(end-first)*PageSize]); err != nil {
			return err
		}
		got, err := unix.ProcessVMWritev(pid, local, remote, 0)
		if err != nil {
			return fmt.Errorf("write into process %d: %w", pid, err)
		}
		if got != size {
			return fmt.Errorf("write into process %d: %d of %d bytes at %#x", pid, got, size, remote[0].Base)
		}
	}
	return nil
}
