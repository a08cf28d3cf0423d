package memory

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// batchPages is how many pages one process_vm_writev call writes. The call accepts at most 1024 ranges.
const batchPages = 2 << 8

// workers returns how many threads may run concurrently with a restoring CRIU, which also needs CPUs.
func workers() int { return max(1, runtime.NumCPU()/2) }

// Fill writes the pages that Split removed into the restored processes, which must not run before it returns. It calls
// ending a few milliseconds before it is done, when each thread has at most one batch left.
func (Filler) Fill(ctx context.Context, images string, pids []int, ending func() error) error {
	dir, err := os.OpenRoot(images)
	if err != nil {
		return fmt.Errorf("failed to fill memory: %w", err)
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
	group.SetLimit(runtime.NumCPU()) // CRIU has little left to do, and has priority
	for _, pid := range plans {
		if err = fillProcess(ctx, group, dir, pid, here[pid]); err != nil {
			break
		}
	}
	if err == nil && ctx.Err() == nil {
		err = ending()
	}
	if err := errors.Join(err, group.Wait()); err != nil {
		return fmt.Errorf("failed to fill memory: %w", err)
	}
	return markFilled(dir)
}

func fillProcess(ctx context.Context, group *errgroup.Group, dir *os.Root, inside, pid int) error {
	if pid == 0 {
		return fmt.Errorf("process %d was not restored", inside)
	}
	number, fill, err := readPlan(dir, inside)
	if err != nil {
		return err
	}
	for _, batch := range batches(fill) {
		group.Go(func() error {
			if err := ctx.Err(); err != nil {
				return err
			}
			in, err := dir.Open(fmt.Sprintf("pages-%d.img", number))
			if err != nil {
				return err
			}
			defer in.Close()
			return fillRuns(in, pid, batch)
		})
	}
	return nil
}

// batches divides runs into batches of batchPages pages, splitting long runs.
func batches(fill []run) (all [][]run) {
	free := uint32(0)
	for _, r := range fill {
		for r.n > 0 {
			if free == 0 {
				all, free = append(all, nil), batchPages
			}
			part := r
			part.n = min(r.n, free)
			all[len(all)-1] = append(all[len(all)-1], part)
			r.page, r.at, r.n, free = r.page+uint64(part.n), r.at+part.n, r.n-part.n, free-part.n
		}
	}
	return all
}

// fillRuns writes a batch into a process directly from the page cache. Only the kernel reads the mapping, so a short
// file causes an error instead of SIGBUS.
func fillRuns(in *os.File, pid int, fill []run) error {
	first, end := int64(fill[0].at), int64(0)
	for _, r := range fill {
		first, end = min(first, int64(r.at)), max(end, int64(r.at)+int64(r.n))
	}
	flags := unix.MAP_SHARED
	if end-first < 2*batchPages { // otherwise most of the range belongs to other batches
		flags |= unix.MAP_POPULATE
	}
	file, err := unix.Mmap(int(in.Fd()), first*PageSize, int(end-first)*PageSize, unix.PROT_READ, flags)
	if err != nil {
		return fmt.Errorf("failed to map the pages of process %d: %w", pid, err)
	}
	defer func() { _ = unix.Munmap(file) }()
	local, remote, size := make([]unix.Iovec, len(fill)), make([]unix.RemoteIovec, len(fill)), 0
	for i, r := range fill {
		remote[i] = unix.RemoteIovec{Base: uintptr(r.page * PageSize), Len: int(r.n) * PageSize}
		local[i].Base = &file[(int64(r.at)-first)*PageSize]
		local[i].SetLen(remote[i].Len)
		size += remote[i].Len
	}
	got, err := unix.ProcessVMWritev(pid, local, remote, 0)
	if err != nil {
		return fmt.Errorf("failed to write into process %d: %w", pid, err)
	}
	if got != size {
		return fmt.Errorf("failed to write into process %d: wrote %d of %d bytes at %#x", pid, got, size, remote[0].Base)
	}
	return nil
}
