package files

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
)

// Processes may use files whose name was deleted: after a package update, every running service does. CRIU restores
// such a file by linking it to its old name, opening it and unlinking the name. That is unsafe when a new file has
// the name: CRIU 4.2 sometimes unlinks the new file. It also fails for a file that has another hard link, and for a
// directory of the template. So a dump declares these files as external to CRIU (deleted_dump.go), and the restore
// creates them under temporary names, has CRIU open them as ordinary files, and deletes them again
// (deleted_restore.go).

// deletedImage lists the deleted files of a checkpoint.
var deletedImage = checkpoint.File[[]deletedFile]{
	Name:     "vz-deleted.img",
	Limit:    64 << 20,
	Mode:     0o644,
	Encoding: checkpoint.JSON[[]deletedFile](),
	Validate: validateDeleted,
}

// TempPrefix begins the name that a deleted file has during a restore.
const TempPrefix = ".vz-deleted-"

// deletedFile describes a deleted file in a store. Paths are relative to the store.
type deletedFile struct {
	Store  string  `json:"store"`            // where the store is mounted in the container
	Path   rawPath `json:"path"`             // the name that was deleted
	Temp   rawPath `json:"temp"`             // the name that CRIU opens, in the nearest existing ancestor of Path
	Link   rawPath `json:"link,omitempty"`   // another name of the file; if set, the fields below are unused
	Target rawPath `json:"target,omitempty"` // of a symbolic link
	Mode   uint32  `json:"mode"`
	UID    uint32  `json:"uid"` // on the host
	GID    uint32  `json:"gid"`
	Size   int64   `json:"size"`
	Atime  int64   `json:"atime"` // Unix nanoseconds
	Mtime  int64   `json:"mtime"`
}

func (f deletedFile) kind() uint32 { return f.Mode & unix.S_IFMT }

// AdaptDeleted gives the deleted files of a checkpoint the owners that they have in a clone.
func AdaptDeleted(images string, r runtime.Renaming) error {
	all, err := deletedImage.Read(images)
	if err != nil || len(all) == 0 {
		return err
	}
	for i, f := range all {
		all[i].UID = r.ID(f.UID)
		all[i].GID = r.ID(f.GID)
	}
	return deletedImage.Write(images, all)
}

// rawPath is a path that survives JSON even if it is not valid UTF-8.
type rawPath string

// MarshalText implements encoding.TextMarshaler.
func (p rawPath) MarshalText() ([]byte, error) { return strconv.AppendQuote(nil, string(p)), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (p *rawPath) UnmarshalText(text []byte) error {
	s, err := strconv.Unquote(string(text))
	*p = rawPath(s)
	return err
}

// contentsImage returns the image with the data of the i-th file in deletedImage. It is a sequence of extents, each
// followed by its bytes, so holes take no space.
func contentsImage(i int) checkpoint.File[fileData] {
	return checkpoint.File[fileData]{
		Name:     fmt.Sprintf("%s%d.img", runtime.DeletedFileImage, i),
		Limit:    checkpoint.Unlimited,
		Required: true,
		Encoding: checkpoint.Encoding[fileData]{
			Encode: func(w io.Writer, d fileData) error { return writeExtents(w, d.file) },
			Decode: func(r io.Reader, d *fileData) error { return readExtents(d.file, r, d.size) },
		},
	}
}

// fileData is the open file that a dump copies or a restore fills.
type fileData struct {
	file *os.File
	size int64 // that the restore gives it, in bytes
}

// extent is a range of a file, in bytes.
type extent struct{ Offset, Length int64 }

// writeExtents writes the data of a file to an image.
func writeExtents(image io.Writer, file *os.File) error {
	for end := int64(0); ; {
		start, err := file.Seek(end, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			return nil
		}
		if err != nil {
			return err
		}
		if end, err = file.Seek(start, unix.SEEK_HOLE); err != nil {
			return err
		}
		if _, err := file.Seek(start, io.SeekStart); err != nil {
			return err
		}
		if err := binary.Write(image, binary.LittleEndian, extent{start, end - start}); err != nil {
			return err
		}
		if _, err := io.CopyN(image, file, end-start); err != nil {
			return err
		}
	}
}

// readExtents fills an empty file from an image and gives it its size.
func readExtents(file *os.File, image io.Reader, size int64) error {
	for {
		var e extent
		err := binary.Read(image, binary.LittleEndian, &e)
		if errors.Is(err, io.EOF) {
			return file.Truncate(size)
		}
		if err != nil {
			return err
		}
		if e.Offset < 0 || e.Length < 0 || e.Length > size-e.Offset {
			return errors.New("the image has data beyond the end of the file")
		}
		if _, err := file.Seek(e.Offset, io.SeekStart); err != nil {
			return err
		}
		if _, err := io.CopyN(file, image, e.Length); err != nil {
			return err
		}
	}
}
