package migrate

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// stage is the progress of the target's copy. A restarted agent needs it so that it never runs the same memory twice.
type stage string

const (
	stageReceiving stage = "receiving"
	stagePrepared  stage = "prepared" // the copy has not run
	stageResuming  stage = "resuming" // the copy may have run
)

// journal is the target's record of a migration. It is written before the step that it announces.
type journal struct {
	Operation string `json:"operation"`
	Container int    `json:"container"`
	Boot      string `json:"boot"` // the kernel's boot ID; images from another boot may be incomplete
	Stage     stage  `json:"stage"`
}

func journalFile(dir, operation string) string { return filepath.Join(dir, operation+".json") }

// save replaces the journal atomically and durably.
func (j journal) save(disk FileSystem, dir string) error {
	file := journalFile(dir, j.Operation)
	if err := j.write(disk, file+".new"); err != nil {
		return err
	}
	if err := disk.Rename(file+".new", file); err != nil {
		return fmt.Errorf("failed to write the journal: %w", err)
	}
	d, err := disk.Open(dir, os.O_RDONLY, 0)
	if err != nil {
		return fmt.Errorf("failed to write the journal: %w", err)
	}
	if err := errors.Join(d.Sync(), d.Close()); err != nil {
		return fmt.Errorf("failed to write the journal: %w", err)
	}
	return nil
}

// write writes and syncs the journal under a temporary name. The caller renames it.
func (j journal) write(disk FileSystem, file string) error {
	b, err := json.Marshal(j)
	if err != nil {
		return fmt.Errorf("failed to write the journal: %w", err)
	}
	f, err := disk.Open(file, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("failed to write the journal: %w", err)
	}
	_, err = f.Write(b)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return fmt.Errorf("failed to write the journal: %w", err)
	}
	return nil
}

// loadJournal reads an operation's journal; ok is false when there is none.
func loadJournal(disk FileSystem, dir, operation string) (j journal, ok bool, err error) {
	b, err := readFile(disk, journalFile(dir, operation))
	if errors.Is(err, fs.ErrNotExist) {
		return j, false, nil
	}
	if err != nil {
		return j, false, fmt.Errorf("failed to read the journal: %w", err)
	}
	if json.Unmarshal(b, &j) != nil { // nothing proves that the copy has not run
		return journal{Operation: operation, Stage: stageResuming}, true, nil
	}
	return j, true, nil
}

// Unfinished returns the operations that have a target's journal or a source's marker in dir.
func Unfinished(disk FileSystem, dir string) (operations []string, err error) {
	f, err := disk.Open(dir, os.O_RDONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("failed to list the journals of migrations: %w", err)
	}
	defer f.Close()
	files, err := f.ReadDir(-1)
	for _, file := range files {
		if operation, kind, _ := strings.Cut(file.Name(), "."); kind == "json" || kind == "source" {
			operations = append(operations, operation)
		}
	}
	return operations, err
}

// RemoveFiles removes the checkpoint, the journal and the marker of an operation from dir, in that order.
func RemoveFiles(disk FileSystem, dir, operation string) (err error) {
	for _, suffix := range []string{"", ".json", ".json.new", ".source"} {
		err = errors.Join(err, disk.RemoveAll(filepath.Join(dir, operation+suffix)))
	}
	return err
}
