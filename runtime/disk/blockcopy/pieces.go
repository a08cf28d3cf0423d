package blockcopy

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// Writes to a file wait while the kernel clones any part of it. That takes about 20 µs for each extent, and a database
// splits its image into hundreds of thousands. So each call clones one piece, which has a limited number of extents.
const (
	// maxPiece is in bytes. One extent can be slow too, if other files share it in many parts.
	maxPiece = 256 << 20
	// blindPiece is the bytes of a piece on NFS, which does not show extents. They fill whole records of a ZFS server.
	blindPiece = 32 << 20
	// zfsPiece is the bytes of a piece on ZFS. Each piece with a recent write waits for a transaction group.
	zfsPiece = 1 << 30
	zfsMagic = 0x2fc12fc1
)

// Share makes a part of one file share the blocks of the same part of another one (a reflink). The copy gets all writes
// that were complete before the call, and may get any of the later ones.
func Share(from, to *os.File, part runtime.Extent) error {
	for at := part.Start; at < part.End; {
		end := pieceEnd(from, runtime.Extent{Start: at, End: part.End})
		request := unix.FileCloneRange{
			Src_fd: int64(from.Fd()), Src_offset: uint64(at), Src_length: uint64(end - at), Dest_offset: uint64(at),
		}
		switch err := unix.IoctlFileCloneRange(int(to.Fd()), &request); {
		case err == nil:
			at = end
		case !errors.Is(err, unix.EINTR):
			return os.NewSyscallError("FICLONERANGE", err)
		}
	}
	return nil
}

// pieceEnd returns where the first piece of a part of a file ends. A piece includes the hole before its data.
func pieceEnd(f *os.File, part runtime.Extent) int64 {
	if part.End-part.Start <= fiemapBatch*alignment {
		return part.End
	}
	var st unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &st) == nil && st.Type == zfsMagic { // SEEK_DATA would wait like a piece
		return min(part.End, part.Start+zfsPiece)
	}
	data, err := unix.Seek(int(f.Fd()), part.Start, unix.SEEK_DATA)
	if errors.Is(err, unix.ENXIO) {
		data = part.End
	}
	data = max(data, part.Start) / blindPiece * blindPiece
	end := min(part.End, data+maxPiece)
	q := &fiemapRequest{start: uint64(part.Start), length: uint64(end - part.Start)}
	if q.ask(f) != nil {
		return min(end, data+blindPiece)
	}
	if q.mapped < fiemapBatch {
		return end
	}
	last := q.extents[fiemapBatch-1]
	return min(end, int64(last.logical+last.length))
}
