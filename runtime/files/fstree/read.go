package fstree

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
)

// Errors that the callbacks of a Reader may return.
var (
	// ErrOmit omits a file or a directory. A later name of the same file is then no link to it.
	ErrOmit = errors.New("omit this entry")
	// ErrSkipContents omits only the entries of a directory.
	ErrSkipContents = errors.New("omit the contents of this directory")
)

// ErrTooManyLinks means that the hard links of a tree need more than Reader.LinkBytes.
var ErrTooManyLinks = errors.New("there are too many hard links to keep in memory; copy the files in parts")

// MaxLinkBytes is the Reader.LinkBytes of an agent.
const MaxLinkBytes = 16 << 20

const (
	maxPath   = 4096    // bytes of a name in a tree; it also bounds the number of open directories
	batch     = 16      // names that are read at once
	maxListed = 2 << 20 // bytes of the names that are sorted, in all open directories
)

// Reader reads trees. It follows no symbolic link. The zero value reads in the order of the names, keeps ACLs but no
// other extended attributes, and treats each hard link as a file of its own. It sorts a large directory only in parts.
type Reader struct {
	// Live is for a tree that a container may change meanwhile. Files that disappear are omitted. The order is that of
	// the file system, so that memory does not grow with a directory.
	Live bool
	// Sorted sorts each directory as a whole, whatever memory that takes.
	Sorted bool
	// Xattr selects the extended attributes to keep besides ACLs.
	Xattr func(name string) bool
	// LinkBytes is the memory for the names of files that have several. Hard links are kept unless it is 0.
	LinkBytes int

	first  map[ID]string
	linked int // bytes
	listed int // bytes
}

// Walk calls visit for top and everything below it, each directory before its entries. It closes those entries when
// they have been visited.
func (r *Reader) Walk(ctx context.Context, top *Entry, visit func(*Entry) error) error {
	if len(top.Name) >= maxPath {
		return fmt.Errorf("the path %.200q...: %w", top.Name, unix.ENAMETOOLONG)
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := visit(top); err == ErrOmit || err == ErrSkipContents {
		return nil
	} else if err != nil || top.Type() != tar.TypeDir {
		return err
	}
	dir, err := top.reopen(unix.O_DIRECTORY)
	if err != nil {
		return r.unlessGone(err)
	}
	defer dir.Close()
	above := r.listed
	defer func() { r.listed = above }()
	for {
		r.listed = above
		names, err := r.names(dir)
		if err != nil || len(names) == 0 {
			return r.unlessGone(err)
		}
		for _, base := range names {
			e, err := openAt(dir, base, path.Join(top.Name, base))
			if err == nil {
				err = r.Walk(ctx, e, visit)
				e.Close()
			} else {
				err = r.unlessGone(err)
			}
			if err != nil {
				return err
			}
		}
	}
}

// names returns the next names in a directory, and none at its end.
func (r *Reader) names(dir *os.File) (names []string, err error) {
	const overhead = 32
	for more := true; more && err == nil; {
		var next []string
		next, err = dir.Readdirnames(batch)
		for _, name := range next {
			r.listed += overhead + len(name)
		}
		names = append(names, next...)
		more = !r.Live && (r.Sorted || r.listed < maxListed)
	}
	if err != nil && err != io.EOF {
		return nil, err
	}
	slices.Sort(names)
	return names, nil
}

func (r *Reader) unlessGone(err error) error {
	if r.Live && errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// Read is Walk with a header for each file. It omits sockets. Use may change the header: a later hard link refers to
// the name that it has left there.
func (r *Reader) Read(ctx context.Context, top *Entry, use func(*Entry, *tar.Header) error) error {
	return r.Walk(ctx, top, func(e *Entry) error {
		if e.Type() == 0 {
			return nil
		}
		if first, is := r.first[e.ID()]; is && e.Type() != tar.TypeDir {
			h := e.status()
			h.Typeflag = tar.TypeLink
			h.Linkname = first
			h.Size = 0
			return use(e, h)
		}
		h, err := e.Header(r.Xattr)
		if err == nil {
			err = use(e, h)
		}
		if err != nil {
			return err
		}
		if r.LinkBytes == 0 || e.Nlink < 2 || e.Type() == tar.TypeDir {
			return nil
		}
		const overhead = 80
		if r.linked += overhead + len(h.Name); r.linked > r.LinkBytes {
			return ErrTooManyLinks
		}
		if r.first == nil {
			r.first = map[ID]string{}
		}
		r.first[e.ID()] = h.Name
		return nil
	})
}

// Pack writes the file to an archive with the header h. It keeps holes, and adds the text form of ACLs.
func (e *Entry) Pack(to *tarfile.Writer, h *tar.Header) error {
	if err := tarfile.MapACLs(h, tarfile.IDs{}); err != nil {
		return fmt.Errorf("%s: %w", e.Name, err)
	}
	if h.Typeflag == tar.TypeDir {
		h.Name += "/"
	}
	if h.Typeflag != tar.TypeReg {
		return to.WriteHeader(h)
	}
	f, err := e.Open(os.O_RDONLY)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := to.WriteFile(h, f); err != nil {
		return fmt.Errorf("%s: %w", e.Name, err)
	}
	return nil
}
