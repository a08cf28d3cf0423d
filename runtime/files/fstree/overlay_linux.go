package fstree

import "context"

// DropOverlayOrigins removes from a tree of an overlay's upper directory the attributes that refer to inodes of the
// lower directory or to the overlay's index. The top of the tree is changed last. The overlay must not be mounted.
func DropOverlayOrigins(top string) error {
	root, err := Open(top, ".")
	if err != nil {
		return err
	}
	defer root.Close()
	drop := func(e *Entry) error {
		for _, name := range []string{"trusted.overlay.nlink", "trusted.overlay.origin"} {
			if err := e.removexattr(name); err != nil && !absent(err) {
				return pathError("removexattr", e.Name, err)
			}
		}
		return nil
	}
	err = new(Reader).Walk(context.Background(), root, func(e *Entry) error {
		if e == root {
			return nil
		}
		return drop(e)
	})
	if err != nil {
		return err
	}
	return drop(root)
}
