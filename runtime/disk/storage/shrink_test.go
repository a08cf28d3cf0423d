package storage

import (
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestMostlyEmptyDiskShrinksWithAllMetadata(t *testing.T) {
	const (
		create = `mkdir -m 3750 d; echo x >d/f; ln d/f hard; ln -s /etc link; mkfifo fifo; mknod null c 1 3
			truncate -s 1G sparse; fallocate -l 1M allocated; chown -h 70000:7 d/f link; chmod 4755 d/f; chmod 711 .; `
		list = `find . -name lost+found -o -printf '%p %M %U %G %n %s %b %l\n' | sort
			lsattr d/f; stat -c %y d/f; cat d/f`
	)
	for _, c := range []struct {
		more    string
		byFiles bool
	}{{"true", true}, {"chattr +dA d/f", false}} {
		s, image := Images{Thin: true}, filepath.Join(tempDir(t), "image")
		dir := mounted(t, s, image, limit(smallestCopiedByFiles/mib))
		shell := func(script string) string {
			out, err := exec.Command("sh", "-ec", `cd "$0"; `+script, dir).Output()
			must(t, err)
			return string(out)
		}
		shell(create + c.more)
		must(t, unix.Setxattr(dir+"/hard", "trusted.note", []byte("kept"), 0))
		before := shell(list)

		must(t, s.Unmount(dir))
		must(t, s.Resize(image, limit(64), false))
		must(t, run("e2fsck", "-f", "-n", image))
		must(t, s.Mount(image, dir, 0, limit(64)))
		if after := shell(list); after != before {
			t.Errorf("before:\n%safter:\n%s", before, after)
		}
		_, err := unix.Getxattr(dir+"/hard", "trusted.note", nil)
		must(t, err)
		if isNew := mustSize(t, image) == newLayout(limit(64)).size(limit(64)); isNew != c.byFiles {
			t.Errorf("after %q, it was copied by files: %v", c.more, isNew)
		}
	}
}
