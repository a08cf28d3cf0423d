//go:build linux

package template

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path"
	"syscall"

	"github.com/vzcluster/vzcluster/runtime/rootfs/guest"
)

// originalsDir is where an imported container keeps the files that were replaced.
const originalsDir = "var/backups/vzcluster-import"

// UnpackRoot unpacks the root file system of one container into an empty directory, whose file system limits its size.
// It prepares the tree like a template, but keeps the machine ID and the ssh host keys, and saves every file that it
// replaces. The result has no digest. After an error, the directory is incomplete.
func UnpackRoot(ctx context.Context, r io.Reader, dir string) (info Info, err error) {
	plain, closePlain, err := decompress(contextReader{ctx, r}, AgentWindow)
	if err != nil {
		return info, err
	}
	defer closePlain()
	if err := os.Remove(dir); err != nil {
		return info, err
	}
	end := &tail{}
	all := bufio.NewReaderSize(io.TeeReader(plain, end), 256<<10)
	dropped, err := unpack(all, dir, ImportOptions{MaxBytes: math.MaxInt64, MaxEntries: math.MaxInt}, nil)
	if err == nil {
		_, err = io.Copy(io.Discard, all)
	}
	lacksEnd := err == nil && !end.zero()
	if lacksEnd || errors.Is(err, io.ErrUnexpectedEOF) {
		return info, errTruncated
	} else if err != nil {
		return info, err
	}
	info.recordDropped(dropped)
	return info, prepareRoot(dir, &info)
}

func prepareRoot(tree string, info *Info) error {
	root, err := os.OpenRoot(tree)
	if err != nil {
		return err
	}
	defer root.Close()
	p := preparer{Root: root, info: info, imported: true}
	if !p.exists("sbin/init") {
		return errors.New("the archive has no /sbin/init")
	}
	for _, name := range []string{"etc/hostname", "etc/hosts", "etc/resolv.conf"} {
		if err := p.saveOriginal(name); err != nil {
			return err
		}
	}
	for _, name := range guest.Records() {
		if !p.exists(name) {
			continue
		}
		if err := p.RemoveAll(name); err != nil {
			return err
		}
	}
	p.record("The first start writes /etc/hostname and /etc/resolv.conf, and the new addresses to /etc/hosts.")
	if err := p.run(nil); err != nil {
		return err
	}
	if err := p.adaptServer(); err != nil {
		return err
	}
	p.record("The originals of all replaced files are in /%s.", originalsDir)
	return nil
}

// adaptServer turns off what only a physical or virtual machine can do.
func (p preparer) adaptServer() error {
	files, changes := guest.ServerFiles(p.FS())
	for _, f := range files {
		old, err := p.Stat(f.Name)
		keepsOwner := f.Mode == 0 && err == nil // the file may hold a password
		if err = p.put(f.Name, f.Content); err == nil && keepsOwner {
			st := old.Sys().(*syscall.Stat_t)
			err = errors.Join(p.Chown(f.Name, int(st.Uid), int(st.Gid)), p.Chmod(f.Name, old.Mode().Perm()))
		}
		if err != nil {
			return fmt.Errorf("failed to adapt /%s: %w", f.Name, err)
		}
	}
	p.info.Prepared = append(p.info.Prepared, changes...)
	return nil
}

// saveOriginal links a file of an imported container into originalsDir, unless that has a version already.
func (p preparer) saveOriginal(name string) error {
	if !p.imported {
		return nil
	}
	to := path.Join(originalsDir, name)
	if st, err := p.Lstat(name); err != nil || st.IsDir() || p.exists(to) {
		return nil
	}
	err := p.mkdirAll(path.Dir(to))
	if err == nil {
		err = p.Chmod(originalsDir, 0o700) // the original's directory may have been private
	}
	if err == nil {
		err = p.Link(name, to)
	}
	if err != nil {
		return fmt.Errorf("failed to save /%s: %w", name, err)
	}
	return nil
}
