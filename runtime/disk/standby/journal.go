package standby

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// journal is a sync that is being received. Its file holds one line with the disks as JSON, and then one pass of
// package blockcopy. The file is created by the first write, because most syncs of an idle container are empty.
type journal struct {
	copy  Copy
	disks []DiskInfo
	file  *os.File
}

func (j *journal) Write(b []byte) (_ int, err error) {
	if j.file == nil {
		if j.file, err = os.OpenFile(j.copy.path(partialFile), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600); err != nil {
			return 0, err
		}
		if err := json.NewEncoder(j.file).Encode(j.disks); err != nil {
			return 0, err
		}
	}
	return j.file.Write(b)
}

// commit makes the sync part of the copy. The rename is the commit point.
func (j *journal) commit() error {
	c := j.copy
	if err := j.file.Sync(); err != nil {
		return err
	}
	if err := c.step("journal written"); err != nil {
		return err
	}
	if err := os.Rename(c.path(partialFile), c.path(journalFile)); err != nil {
		return err
	}
	if err := errors.Join(j.close(), atomicfile.Sync(c.Dir)); err != nil { // the rename needs the sync in any case
		return err
	}
	return c.step("journal committed")
}

// close deletes a journal that was not committed.
func (j *journal) close() error {
	if j.file == nil {
		return nil
	}
	err := j.file.Close()
	j.file = nil
	return errors.Join(err, ignoreMissing(os.Remove(j.copy.path(partialFile))))
}

// recover applies the committed journal of a complete copy, if there is one, and then loads the copy.
func (c Copy) recover() (state, Status, error) {
	s, st, err := c.loadForWriting()
	if err != nil || !st.Complete {
		return s, st, err
	}
	if err := c.replay(s, st, nil); err != nil {
		return s, st, err
	}
	return c.load()
}

// replay applies the committed journal and deletes it. It opens the images unless they are given. Applying a journal
// twice changes nothing, and the next commit replaces it, so its deletion need not be durable.
func (c Copy) replay(s state, st Status, to *images) error {
	f, err := os.Open(c.path(journalFile))
	if err != nil {
		return ignoreMissing(err)
	}
	defer f.Close()
	in := bufio.NewReaderSize(f, bufferSize)
	line, err := in.ReadBytes('\n')
	if err == nil {
		s.Disks = nil
		err = json.Unmarshal(line, &s.Disks)
	}
	if err == nil && to == nil {
		if to, err = c.openImages(s.Disks, nil); err == nil {
			defer to.Close()
		}
	}
	if err == nil {
		err = c.apply(in, s, st, to)
	}
	if err != nil {
		return fmt.Errorf("failed to apply the last sync in %s: %w", c.Dir, err)
	}
	return os.Remove(f.Name())
}

func (c Copy) apply(pass *bufio.Reader, s state, st Status, to *images) error {
	unsynced := 0
	err := to.Replay(context.Background(), pass, func(bytes int) (err error) {
		if unsynced += bytes; unsynced >= syncEvery {
			unsynced = 0
			err = to.Sync()
		}
		return errors.Join(err, c.step("record applied"))
	})
	if err != nil {
		return err
	}
	if err := c.saveState(s, st.SyncedAt); err != nil {
		return err
	}
	if err := c.step("sizes recorded"); err != nil {
		return err
	}
	if err := to.finish(); err != nil {
		return err
	}
	if err := c.mark(s.Disks); err != nil {
		return err
	}
	return c.step("images synced")
}
