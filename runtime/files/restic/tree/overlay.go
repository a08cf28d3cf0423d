package tree

import (
	"archive/tar"
	"context"
	"encoding/hex"
	"errors"
	"io/fs"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

// templateLink is a name of a template file that the container has changed through another of its hard links. The upper
// directory does not have the name; the overlay finds the changed file in its index.
type templateLink struct {
	path string        // in Upper
	file *fstree.Entry // in Index; closed
}

// handleOffset is where the file handle begins in the overlay's reference to a template file (struct ovl_fb).
const handleOffset = 21

// templateLinks returns the names that only the overlay's index connects with their files. Renamed has the directories
// of Upper that were renamed, by their paths in the template.
func (t Tree) templateLinks(
	ctx context.Context, renamed map[string]string, kept *budget.Budget,
) (links []templateLink, err error) {
	changed, err := t.indexedLinks(kept)
	if err != nil || len(changed) == 0 {
		return nil, err
	}
	root, err := handle(t.Template)
	if origin := t.overlayXattr(Upper, tarfile.OverlayPrefix+"origin"); err != nil ||
		!strings.HasSuffix(origin, string(root)) {
		return nil, err // the template has other inode numbers now, so the next mount drops the index too
	}
	err = walk(ctx, t.Template, ".", nil, func(e *fstree.Entry) error {
		if e.Type() == tar.TypeDir || e.Nlink == 1 {
			return nil
		}
		h, err := handle(path.Join(t.Template, e.Name))
		if file := changed[string(h)]; file != nil {
			if name := t.currentName(e.Name, renamed); name != "" {
				links = append(links, templateLink{name, file})
				return keep(kept, name)
			}
		}
		return err
	})
	return links, err
}

// indexedLinks returns the files in the index that have names outside of the upper directory, by the handle of the
// template file that each replaces.
func (t Tree) indexedLinks(kept *budget.Budget) (map[string]*fstree.Entry, error) {
	if errors.Is(t.find(Index), fs.ErrNotExist) {
		return nil, nil
	}
	files := map[string]*fstree.Entry{}
	return files, t.eachEntry(Index, func(d fs.DirEntry) error {
		reference, err := hex.DecodeString(d.Name())
		if err != nil || len(reference) <= handleOffset || d.IsDir() {
			return nil
		}
		return t.with(path.Join(Index, d.Name()), func(e *fstree.Entry) error {
			// "U-1" says that the container sees all links of the file, except the one in the index.
			whiteout := e.Type() == tar.TypeChar && e.Rdev == 0
			if !whiteout && t.overlayXattr(e.Name, tarfile.OverlayPrefix+"nlink") != "U-1" {
				files[string(reference[handleOffset:])] = e
				const entrySize = 400
				return kept.Spend("the changed hard links of the template", entrySize)
			}
			return nil
		})
	})
}

func handle(file string) ([]byte, error) {
	h, _, err := unix.NameToHandleAt(unix.AT_FDCWD, file, 0)
	if err != nil {
		return nil, pathError("name_to_handle_at", file, err)
	}
	return h.Bytes(), nil
}

// inTemplate returns the path in the template that the overlay shows at a name in Upper, or merges with it. It returns
// "" if there is none. It resolves renamed directories as the kernel does.
func (t Tree) inTemplate(name string) string {
	if name == Upper {
		return "."
	}
	entryName := path.Base(name)
	if info, err := os.Lstat(t.path(name)); err == nil {
		if !info.IsDir() || t.overlayXattr(name, tarfile.OpaqueXattr) == "y" {
			return ""
		}
		if redirect := t.overlayXattr(name, tarfile.RedirectXattr); tarfile.ValidRedirect(redirect) {
			entryName = redirect
		}
	}
	if path.IsAbs(entryName) {
		return entryName[1:]
	}
	if parent := t.inTemplate(path.Dir(name)); parent != "" {
		return path.Join(parent, entryName)
	}
	return ""
}

// currentName returns the name in Upper at which the overlay shows a file of the template, or "" if that was replaced
// or deleted.
func (t Tree) currentName(file string, renamed map[string]string) string {
	name := path.Join(Upper, file)
	for dir := path.Dir(file); dir != "."; dir = path.Dir(dir) {
		if now := renamed[dir]; now != "" {
			name = now + file[len(dir):]
			break
		}
	}
	if t.find(name) == nil || t.inTemplate(name) != file {
		return ""
	}
	return name
}

// copyUp creates a missing directory in Upper with the attributes that it has in the template, as the overlay would.
func (t Tree) copyUp(dir string) error {
	if err := t.find(dir); !errors.Is(err, fs.ErrNotExist) || !isBelow(dir, Upper) {
		return err
	}
	template, err := os.OpenRoot(t.Template)
	if err != nil {
		return err
	}
	defer template.Close()
	f, err := template.OpenFile(t.inTemplate(dir), unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	original, err := fstree.Of(f)
	if err != nil {
		return err
	}
	a, err := attributesOf(original)
	if err = errors.Join(err, t.copyUp(path.Dir(dir))); err != nil {
		return err
	}
	return t.create(dir, func(at string) error {
		if err := os.Mkdir(at, 0o700); err != nil {
			return err
		}
		return t.with(dir, a.apply)
	})
}
