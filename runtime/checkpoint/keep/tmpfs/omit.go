package tmpfs

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
)

// OmitContents rewrites the passes of a checkpoint so that its files have their sizes, but take no memory.
func OmitContents(images string) error {
	count, err := readPassCount(images)
	if err != nil {
		return err
	}
	for pass := range count {
		if err := omitContents(passPath(images, pass)); err != nil {
			return fmt.Errorf("failed to read the files of a tmpfs: %w", err)
		}
	}
	return nil
}

func omitContents(pass string) error {
	from, err := os.Open(pass)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := os.Create(pass + ".new")
	if err != nil {
		return err
	}
	if err := errors.Join(copyWithoutContents(to, from), to.Close()); err != nil {
		return err
	}
	return os.Rename(to.Name(), pass)
}

// copyWithoutContents copies the records that script has written, except those that fill a file.
func copyWithoutContents(to io.Writer, from io.Reader) error {
	r := bufio.NewReaderSize(from, maxData)
	w := bufio.NewWriter(to)
	for {
		var head struct {
			Operation           operation
			Numbers, Path, Data uint32
		}
		if err := binary.Read(r, binary.NativeEndian, &head); err != nil {
			return err
		}
		out := io.Writer(w)
		if head.Operation == opWrite || head.Operation == opAllocate {
			out = io.Discard
		}
		if err := binary.Write(out, binary.NativeEndian, head); err != nil {
			return err
		}
		if _, err := io.CopyN(out, r, 8*int64(head.Numbers)+int64(head.Path)+int64(head.Data)); err != nil {
			return err
		}
		if head.Operation == opEnd {
			return w.Flush()
		}
	}
}
