package rootfs

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/rootfs/nested"
)

// bootWith boots the container with or without nesting.
func (s *seeding) bootWith(nesting bool) {
	s.t.Helper()
	s.spec.Nesting = nesting
	must(s.t, s.boot(s.t.Context()))
}

// docker returns where the host has the container's /var/lib/docker, once that is out of the overlay.
func (s *seeding) docker() string { return nested.Dir("docker").In(nested.MountPoint(s.root)) }

func (s *seeding) wantIn(dir, script, want string) {
	s.t.Helper()
	if got := sh(s.t, dir, script); got != want {
		s.t.Errorf("%s: got\n%s\nwant\n%s", script, got, want)
	}
}

func TestNestingMovesExistingData(t *testing.T) {
	const list = "find . -type f | sort | xargs stat -c '%n %u %a %h %s'; stat -c %a ."
	for name, c := range map[string]struct{ template, change string }{
		// The file fills most of the disk, so that a copy would not fit.
		"in the layer":    {"true", "mkdir -p var/lib/docker; head -c 40M /dev/zero >var/lib/docker/large"},
		"in the template": {"mkdir -p var/lib/docker; cd var/lib/docker; touch kept gone", "rm var/lib/docker/gone"},
		"renamed into it": {"mkdir old; touch old/kept", "mkdir -p var/lib/docker; mv old var/lib/docker/"},
		"renamed above":   {"mkdir -p old/lib/docker; touch old/lib/docker/kept", "mv old var"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSeeding(t, c.template)
			s.bootWith(false)
			want := sh(t, s.root, c.change+"; cd var/lib/docker; echo new >new; ln new link; chown 1000033 new; "+
				"chmod 710 .; "+list)
			for _, nesting := range []bool{true, false, true} {
				s.bootWith(nesting)
				s.wantIn(s.docker(), list, want)
				s.wantIn(s.root, "ls -A var/lib/docker", "")
			}
		})
	}
}

func TestDataThatCannotBeMovedStays(t *testing.T) {
	s := newSeeding(t, "mkdir -p var/lib/docker data; head -c 100M /dev/urandom >var/lib/docker/large; "+
		"ln -s /data var/lib/containerd")
	s.spec.Mounts = []runtime.DirMount{volume("podman", "/var/lib/containers")}
	s.bootWith(true)
	if got := nested.Shown(nested.MountPoint(s.root), s.root); len(got) > 0 {
		t.Errorf("%s were moved", got)
	}
	s.wantIn(s.root, "ls var/lib/docker; ls ../layer", "large\nlost+found\nnested\nspare\nupper\nwork")
}

func TestFullDiskGetsNestedDirectories(t *testing.T) {
	s := newSeeding(t, "true")
	s.bootWith(false)
	sh(t, s.root, "cat /dev/zero >filler || sync; cat /dev/zero >>filler || true")
	s.bootWith(true)
	if got := nested.Shown(nested.MountPoint(s.root), s.root); len(got) != len(nested.Dirs()) {
		t.Errorf("it has only %s", got)
	}
}

func TestVolumeTakesOverNestedData(t *testing.T) {
	for path, rest := range map[string]string{
		"/var": "lib/docker/sub", "/var/lib/docker": "sub", "/var/lib/docker/sub": ".",
	} {
		t.Run(path, func(t *testing.T) {
			s := newSeeding(t, "true")
			s.bootWith(true)
			sh(t, s.docker(), "mkdir sub; echo data >sub/file; mknod sub/whiteout c 0 0")
			s.spec.Mounts = []runtime.DirMount{volume("data", path)}
			s.bootWith(true)
			s.want(0, "cd "+rest+"; cat file; stat -c %F whiteout", "data\ncharacter special file")
		})
	}
}

func TestMountOnHostShowsNestedData(t *testing.T) {
	s := newSeeding(t, "true")
	s.bootWith(true)
	sh(t, s.docker(), "echo data >file; chown 1000033 file")
	must(t, s.roots.Unmount(101))
	for snapshot, image := range map[string]string{"": "", "saved": save(t, s.roots)} {
		at, err := s.roots.MountOnHost(s.spec, s.template, snapshot, image)
		must(t, err)
		busy, err := os.Open(filepath.Join(at, "bin"))
		must(t, err)
		if err := s.roots.UnmountOnHost(101, snapshot); !errors.As(err, new(runtime.UnsupportedError)) {
			t.Errorf("the unmount of a root in use: %v", err)
		}
		s.wantIn(at, "stat -c %u var/lib/docker/file", "33")
		must(t, errors.Join(busy.Close(), s.roots.UnmountOnHost(101, snapshot)))
	}
}
