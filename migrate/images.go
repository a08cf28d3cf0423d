package migrate

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/vzcluster/vzcluster/migrate/wire"
	"github.com/vzcluster/vzcluster/runtime"
)

var imageName = regexp.MustCompile(`^[a-z][a-zA-Z0-9._-]*\.img$`)

// isImage reports whether name is valid for a checkpoint file.
func isImage(name string) bool { return len(name) <= 125 && imageName.MatchString(name) }

// A checkpoint has a bounded number of files, and is little larger than the memory that it holds.
const (
	maxImages  = 1 << 16
	imageSlack = 1 << 30 // bytes
)

// budget limits how much checkpoint data a peer may still send.
type budget struct {
	files int
	bytes int64
	disk  int64 // further bytes for the contents of deleted files
}

// newBudget returns the budget for a container's checkpoint. SharedPages is the size of duplicated pages in bytes.
func newBudget(s runtime.Spec, sharedPages int64) budget {
	memory := s.Limits.RAM + s.Limits.Swap + sharedPages
	b := budget{files: maxImages, bytes: memory + imageSlack, disk: s.Limits.Disk.Bytes}
	if s.Limits.RAM == 0 {
		b.bytes = math.MaxInt64
	}
	if b.disk == 0 || len(s.Mounts) > 0 { // the container can write files of any size
		b.disk = math.MaxInt64
	}
	return b
}

// takeImage charges one image file.
func (b *budget) takeImage(name string, size int64) error {
	if size > 0 && strings.HasPrefix(name, runtime.DeletedFileImage) {
		fromDisk := min(size, b.disk)
		b.disk -= fromDisk
		size -= fromDisk
	}
	return b.take(size)
}

func (b *budget) take(size int64) error {
	b.files--
	if b.files < 0 {
		return fmt.Errorf("invalid checkpoint: more than %d files", maxImages)
	}
	if size < 0 || size > b.bytes {
		return errors.New("invalid checkpoint: larger than the container's memory limits allow")
	}
	b.bytes -= size
	return nil
}

// charge charges bytes without counting a file.
func (b *budget) charge(bytes int64) error {
	b.files++
	return b.take(bytes)
}

// sendImages sends every image of a checkpoint.
func sendImages(s *wire.Stream, disk FileSystem, dir string) error {
	d, err := disk.Open(dir, os.O_RDONLY, 0)
	if err != nil {
		return fmt.Errorf("failed to send the checkpoint: %w", err)
	}
	defer d.Close()
	entries, err := d.ReadDir(-1)
	if err != nil {
		return fmt.Errorf("failed to send the checkpoint: %w", err)
	}
	for _, e := range entries {
		if !e.Type().IsRegular() || !isImage(e.Name()) {
			continue
		}
		if err := sendImage(s, disk, filepath.Join(dir, e.Name())); err != nil {
			return fmt.Errorf("failed to send the checkpoint: %w", err)
		}
	}
	return nil
}

func sendImage(s *wire.Stream, disk FileSystem, file string) error {
	f, err := disk.Open(file, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	st, err := f.Stat()
	if err != nil {
		return err
	}
	head, err := json.Marshal(checkpointFileMsg{Name: filepath.Base(file), Size: st.Size()})
	if err != nil {
		return err
	}
	if err := s.WriteFrame(msgImage, head); err != nil {
		return err
	}
	w := s.BulkWriter()
	if n, err := io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{f}, s.CopyBuffer); err != nil {
		return err
	} else if n != st.Size() {
		return fmt.Errorf("%s changed size while it was being sent", file)
	}
	return w.End()
}

// receiveImage writes one image into dir, which must be new and private. It does not trust the peer's names and sizes.
func receiveImage(s *wire.Stream, disk FileSystem, dir string, body []byte, limit *budget) error {
	var head checkpointFileMsg
	if err := json.Unmarshal(body, &head); err != nil {
		return fmt.Errorf("failed to receive the checkpoint: %w", err)
	}
	if !isImage(head.Name) {
		return fmt.Errorf("invalid checkpoint: bad image name %q", head.Name)
	}
	if err := limit.takeImage(head.Name, head.Size); err != nil {
		return err
	}
	f, err := disk.Open(filepath.Join(dir, head.Name), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	if err != nil {
		return fmt.Errorf("failed to receive the checkpoint: %w", err)
	}
	defer f.Close()
	in := s.BulkReader()
	n, err := io.CopyBuffer(struct{ io.Writer }{f}, io.LimitReader(in, head.Size+1), s.CopyBuffer)
	if err != nil {
		return fmt.Errorf("failed to receive the checkpoint: %w", err)
	}
	if n != head.Size {
		return fmt.Errorf("invalid checkpoint: %s does not have the announced size", head.Name)
	}
	return in.Drain()
}
