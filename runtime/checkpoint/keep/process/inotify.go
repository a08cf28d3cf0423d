package process

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// readNextWatches returns the number of the next watch of each inotify descriptor. CRIU would continue after the last
// watch that it has restored, and so use the number of another watch or a removed one again.
func (r *reader) readNextWatches(t *task) (next map[int]int, err error) {
	next = map[int]int{}
	for _, d := range t.descriptors {
		if d.Target != proc.Inotify {
			continue
		}
		err := t.withFile(d.FD, func(fd int) (err error) {
			next[d.FD], err = r.checker.info.NextWatch(fd)
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return next, nil
}

func (t *task) setNextWatches(next map[int]int) error {
	const setNextWatch = 0x40044900 // INOTIFY_IOC_SETNEXTWD
	for n, number := range next {
		if t.descriptor(n).Target != proc.Inotify {
			return fmt.Errorf("descriptor %d is not one of inotify", n)
		}
		if number < 1 { // it has never had a watch
			continue
		}
		if err := t.withFile(n, func(fd int) error { return unix.IoctlSetInt(fd, setNextWatch, number) }); err != nil {
			return fmt.Errorf("failed to set the next inotify watch: %w", err)
		}
	}
	return nil
}
