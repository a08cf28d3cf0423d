package vm

import (
	"context"
	"crypto/sha256"
	_ "embed"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// recipe is the script that builds the root disk of all machines.
//
//go:embed image.sh
var recipe string

// agentPackages are the dependencies of the agent, which the recipe installs only if it gets no list of packages.
const agentPackages = "nftables,libseccomp2,libnet1,libnl-3-200,libprotobuf-c1"

// DefaultCache is the directory of the cached images. `vzcluster setup remove` deletes its parent.
const DefaultCache = "/var/cache/vzcluster/vm"

// Image holds the paths of the files that a machine boots from. They are never modified.
type Image struct {
	Kernel, Initrd, Root string

	lock *os.File // holds a shared lock until Close
}

// Close releases the image, so that other processes may remove it.
func (i Image) Close() error { return i.lock.Close() }

// requiredPrograms maps the programs needed to build and run machines to their Debian packages.
func requiredPrograms() map[string]string {
	return map[string]string{
		"qemu-system-x86_64": "qemu-system-x86", "mmdebstrap": "mmdebstrap", "mke2fs": "e2fsprogs",
		"busybox": "busybox-static",
		"ssh":     "openssh-client", "ssh-keygen": "openssh-client",
	}
}

// ErrUnsupported is wrapped by errors that explain why this host cannot run virtual machines.
var ErrUnsupported = errors.New("this host cannot run virtual machines")

// CheckHost returns an error that wraps ErrUnsupported if this host lacks a requirement.
func CheckHost() error {
	if os.Geteuid() != 0 {
		return fmt.Errorf("%w: root is required", ErrUnsupported)
	}
	for program, pkg := range requiredPrograms() {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("%w: %s is missing; run `vzcluster setup --machines` or `apt-get install %s`",
				ErrUnsupported, program, pkg)
		}
	}
	if _, err := os.Stat("/dev/net/tun"); err != nil {
		return fmt.Errorf("%w: the kernel has no tun devices: %w", ErrUnsupported, err)
	}
	return nil
}

// Ensure returns the cached image of a Debian release, such as "trixie", and builds it first if necessary. Packages, if
// there are any, replace the agent's dependencies. A build takes some minutes, downloads about 200 MB and removes the
// unused images of other recipes. The caller must close the image after its machines have exited.
func Ensure(ctx context.Context, cache, suite string, packages ...string) (Image, error) {
	list := strings.Join(packages, ",")
	slot := filepath.Join(cache, digest(recipe)+"-"+suite+"-"+digest(list))
	if err := os.MkdirAll(slot, 0o755); err != nil {
		return Image{}, fmt.Errorf("failed to create the image cache: %w", err)
	}
	used, err := lockDir(slot, unix.LOCK_SH)
	if err != nil {
		return Image{}, err
	}
	dir := filepath.Join(slot, "image")
	if err := buildOnce(ctx, dir, suite, list); err != nil {
		return Image{}, errors.Join(err, used.Close())
	}
	return Image{filepath.Join(dir, "vmlinuz"), filepath.Join(dir, "initrd"), filepath.Join(dir, "root.img"), used}, nil
}

func digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:6])
}

// buildOnce builds the image in dir unless it exists. Different images can be built at the same time.
func buildOnce(ctx context.Context, dir, suite, packages string) error {
	slot := filepath.Dir(dir)
	turn := filepath.Join(slot, "lock")
	if err := os.MkdirAll(turn, 0o755); err != nil {
		return err
	}
	building, err := lockDir(turn, unix.LOCK_EX)
	if err != nil {
		return err
	}
	defer building.Close()
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := removeOtherRecipes(filepath.Dir(slot)); err != nil {
		return err
	}
	unfinished := dir + ".new"
	if err := os.RemoveAll(unfinished); err != nil {
		return err
	}
	if err := build(ctx, unfinished, suite, packages); err != nil {
		return errors.Join(err, os.RemoveAll(unfinished))
	}
	return os.Rename(unfinished, dir)
}

// removeOtherRecipes removes the unused images that were built by another version of the recipe.
func removeOtherRecipes(cache string) error {
	slots, err := os.ReadDir(cache)
	if err != nil {
		return err
	}
	for _, slot := range slots {
		if !slot.IsDir() || strings.HasPrefix(slot.Name(), digest(recipe)) {
			continue
		}
		if err := removeUnused(filepath.Join(cache, slot.Name())); err != nil {
			return err
		}
	}
	return nil
}

// lockDir locks a directory until the returned file is closed.
func lockDir(dir string, how int) (*os.File, error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), how); err != nil {
		f.Close()
		return nil, fmt.Errorf("failed to lock %s: %w", dir, err)
	}
	return f, nil
}

// removeUnused removes the unlocked directories that match pattern.
func removeUnused(pattern string) error {
	dirs, err := filepath.Glob(pattern)
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		lock, err := lockDir(dir, unix.LOCK_EX|unix.LOCK_NB)
		if err != nil {
			continue // in use, or just removed by another process
		}
		err = os.RemoveAll(dir)
		lock.Close()
		if err != nil {
			return fmt.Errorf("failed to remove the files of an earlier lab: %w", err)
		}
	}
	return nil
}

func build(ctx context.Context, dir, suite, packages string) error {
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	script := exec.CommandContext(ctx, "sh", "-c", recipe, "image.sh", dir, suite, packages)
	// An interrupted build leaves the machine's /dev/shm mounted below dir, which is then deleted.
	script.SysProcAttr = &unix.SysProcAttr{Unshareflags: unix.CLONE_NEWNS}
	out, err := script.CombinedOutput()
	if err != nil {
		return fmt.Errorf("failed to build the machine image: %w: %s", err, tail(out))
	}
	return nil
}

// tail returns the end of a program's output.
func tail(out []byte) []byte { return out[max(0, len(out)-2000):] }
