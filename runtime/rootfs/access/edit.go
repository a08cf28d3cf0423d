package access

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/rootfs/guest"
)

// account is an entry of the container's /etc/passwd.
type account struct {
	name, home string
	uid, gid   int
}

// Edit implements runtime.Inside. The files are the same in Debian, Ubuntu, Alpine and Red Hat, which had additional
// ones before systemd. Edit looks everything up before it writes anything.
func (r *Root) Edit(e runtime.Edits) error {
	var users []account
	for _, name := range slices.Sorted(maps.Keys(e.Passwords)) {
		if _, err := r.account(name); err != nil {
			return err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(e.Keys)) {
		u, err := r.account(name)
		if err != nil {
			return err
		}
		users = append(users, u)
	}
	var zone []byte
	if e.TimeZone != "" {
		var err error
		if zone, err = r.zone(e.TimeZone); err != nil {
			return err
		}
	}
	if e.Check {
		return nil
	}
	if err := r.setRootLogin(e.RootLogin); err != nil {
		return fmt.Errorf("failed to set the SSH keys and the password of root: %w", err)
	}
	for _, name := range slices.Sorted(maps.Keys(e.Passwords)) {
		if err := r.setPassword(name, e.Passwords[name], time.Now()); err != nil {
			return err
		}
	}
	for _, u := range users {
		if err := r.addKeys(u, e.Keys[u.name]); err != nil {
			return err
		}
	}
	if err := r.setNames(e); err != nil {
		return err
	}
	if zone == nil {
		return nil
	}
	if err := r.setLocaltime(e.TimeZone, zone); err != nil {
		return err
	}
	if err := r.replace("/etc/timezone", []byte(e.TimeZone+"\n"), 0o644, 0, 0); err != nil {
		return err
	}
	return r.setSysconfig(runtime.SysconfigClock, "ZONE", e.TimeZone)
}

// setNames writes the hostname and the name servers.
func (r *Root) setNames(e runtime.Edits) error {
	read := func(name string) ([]byte, error) {
		content, _, err := r.read(name)
		return content, err
	}
	var files []guest.File
	if e.ResolvConf != "" {
		files = guest.ResolverFiles(read, e.ResolvConf, e.DNSSetting)
	}
	if e.Hostname != "" {
		files = append(files, guest.ChangedHostnameFiles(read, e.Hostname, e.FQDN, e.Addresses)...)
	}

	for _, f := range files {
		// The file keeps its inode if possible: a resumed container gets the name servers of its new host this way.
		if r.overwrite(f.Name, f.Content) == nil {
			continue
		}
		if err := r.replace(f.Name, []byte(f.Content), f.Mode, 0, 0); err != nil && !f.IsOptional() {
			return err
		}
	}
	return nil
}

// setLocaltime links /etc/localtime to a zone, as timedatectl does. A container that lacks the zone gets its content.
func (r *Root) setLocaltime(name string, content []byte) error {
	if r.Find(zoneDir+name) != nil {
		return r.replace("/etc/localtime", content, 0o644, 0, 0)
	}
	etc, err := r.writer().OpenDir("etc")
	if err != nil {
		return err
	}
	defer etc.Close()
	err = fstree.Replace(etc, "localtime", func(tmp string) error {
		if err := unix.Symlinkat(zoneDir+name, int(etc.Fd()), tmp); err != nil {
			return err
		}
		return unix.Fchownat(int(etc.Fd()), tmp, r.ids.Host(0), r.ids.Host(0), unix.AT_SYMLINK_NOFOLLOW)
	})
	if err != nil {
		return fmt.Errorf("failed to link /etc/localtime: %w", err)
	}
	return nil
}

// loginRecord names the runtime.RootLogin that the files have had. It is one of those files, so it is also right for a
// standby, a snapshot, a backup and a clone.
const loginRecord = "/etc/vzcluster-login"

// setRootLogin writes a login once, so that a key that the user has removed does not return.
func (r *Root) setRootLogin(l runtime.RootLogin) error {
	if l.ID == "" {
		return nil
	}
	old, _, err := r.read(loginRecord)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil // a record that the container has damaged must not prevent its start
	}
	if err == nil && bytes.Contains(old, []byte(l.ID)) {
		return nil
	}

	root, err := r.account("root")
	if err == nil && l.Hash != "" {
		err = r.setPassword(root.name, l.Hash, time.Now())
	}
	if err == nil && l.Keys != "" {
		err = r.addKeys(root, l.Keys)
	}
	if err != nil {
		return err
	}
	const text = "# Without this file, the next start gives root its first SSH keys and password again.\n"
	return r.replace(loginRecord, []byte(text+l.ID+"\n"), 0o644, 0, 0)
}

// overwrite changes a file in place. It accepts only a regular file that has one name, is on the root's own file
// system and belongs to the container's root, so that it writes nothing that the container could not write itself.
func (r *Root) overwrite(name, content string) error {
	e, err := r.files.Lookup(fstree.Clean(name))
	if err != nil {
		return err
	}
	defer e.Close()
	var root unix.Stat_t
	if err := unix.Fstat(int(r.files.Dir.Fd()), &root); err != nil {
		return errors.Join(err, fstree.ErrNotRegular)
	}
	if e.Dev != root.Dev || e.Nlink != 1 || e.Uid != uint32(r.ids) {
		return fstree.ErrNotRegular
	}

	f, err := e.Open(os.O_WRONLY)
	if err != nil {
		return err
	}
	if _, err = f.WriteString(content); err == nil {
		err = f.Truncate(int64(len(content)))
	}
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// setSysconfig changes a sysconfig file if it exists. On SUSE the name is a directory.
func (r *Root) setSysconfig(file, name, value string) error {
	b, _, err := r.read(file)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fstree.ErrNotRegular) {
		return nil
	}
	if err != nil {
		return err
	}
	return r.replace(file, runtime.SetSysconfig(b, name, value), 0o644, 0, 0)
}

func (r *Root) account(name string) (account, error) {
	b, _, err := r.read("/etc/passwd")
	if err != nil {
		return account{}, err
	}
	return findAccount(b, name)
}

// findAccount looks up a user in the content of a passwd file.
func findAccount(passwd []byte, name string) (account, error) {
	for line := range strings.Lines(string(passwd)) {
		f := strings.Split(strings.TrimSpace(line), ":")
		if len(f) < 6 || f[0] != name || name == "" {
			continue
		}
		uid, err1 := strconv.ParseUint(f[2], 10, 16)
		gid, err2 := strconv.ParseUint(f[3], 10, 16)
		if err1 == nil && err2 == nil {
			return account{name, f[5], int(uid), int(gid)}, nil
		}
	}
	return account{}, fmt.Errorf("there is no user %q in the container", name)
}

// setPassword writes a password hash to /etc/shadow, or to /etc/passwd if there is no shadow file.
func (r *Root) setPassword(name, hash string, now time.Time) error {
	file := "/etc/shadow"
	b, st, err := r.read(file)
	if errors.Is(err, fs.ErrNotExist) {
		file = "/etc/passwd"
		b, st, err = r.read(file)
	}
	if err != nil {
		return err
	}
	b = withPassword(b, name, hash, now)
	return r.replace(file, b, os.FileMode(st.Mode&0o777), r.ids.Container(int(st.Uid)), r.ids.Container(int(st.Gid)))
}

// withPassword replaces a user's hash in the content of a shadow or passwd file. In shadow it also sets the date of the
// change.
func withPassword(content []byte, name, hash string, now time.Time) []byte {
	const shadowFields = 9
	day := strconv.FormatInt(now.Unix()/(24*60*60), 10)
	var out strings.Builder
	found := false
	for line := range strings.Lines(string(content)) {
		line = strings.TrimSuffix(line, "\n")
		if f := strings.Split(line, ":"); len(f) > 2 && f[0] == name {
			f[1] = hash
			found = true
			if len(f) == shadowFields {
				f[2] = day
			}
			line = strings.Join(f, ":")
		}
		out.WriteString(line + "\n")
	}
	if !found {
		out.WriteString(name + ":" + hash + ":" + day + ":0:99999:7:::\n")
	}
	return []byte(out.String())
}

// addKeys adds ssh keys to a user's authorized_keys. It follows no link in the home directory, because the user could
// point it at another user's files.
func (r *Root) addKeys(u account, keys string) error {
	home, err := r.openDir(u.home)
	if err != nil {
		return fmt.Errorf("failed to open the home directory of %s: %w", u.name, err)
	}
	defer home.Close()
	uid := r.ids.Host(u.uid)
	gid := r.ids.Host(u.gid)
	switch err := unix.Mkdirat(int(home.Fd()), ".ssh", 0o700); err {
	case nil:
		if err := unix.Fchownat(int(home.Fd()), ".ssh", uid, gid, unix.AT_SYMLINK_NOFOLLOW); err != nil {
			return &os.PathError{Op: "chown", Path: ".ssh", Err: err}
		}
	case unix.EEXIST:
	default:
		return &os.PathError{Op: "mkdir", Path: ".ssh", Err: err}
	}
	fd, err := unix.Openat(int(home.Fd()), ".ssh", unix.O_PATH|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("%s/.ssh is not a directory: %w", u.home, err)
	}
	dir := os.NewFile(uintptr(fd), ".ssh")
	defer dir.Close()
	var old []byte
	e, err := fstree.OpenAt(dir, "authorized_keys")
	if err == nil {
		old, err = readEntry(e, maxFile)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return r.replaceIn(dir, "authorized_keys", withKeys(old, keys), 0o600, u.uid, u.gid)
}

// withKeys appends the lines of keys that old lacks.
func withKeys(old []byte, keys string) []byte {
	out := bytes.TrimRight(old, "\n")
	if len(out) > 0 {
		out = append(out, '\n')
	}
	have := map[string]bool{}
	for line := range strings.Lines(string(old)) {
		have[strings.TrimSpace(line)] = true
	}
	for line := range strings.Lines(keys) {
		if line = strings.TrimSpace(line); line != "" && !have[line] {
			have[line] = true
			out = append(out, line+"\n"...)
		}
	}
	return out
}

// zoneDir holds the time zones, in the container and on the host.
const zoneDir = "/usr/share/zoneinfo/"

// zone reads a time zone from the container, or from the host, because small templates have none.
func (r *Root) zone(name string) ([]byte, error) {
	if path.IsAbs(name) || slices.Contains(strings.Split(name, "/"), "..") || strings.ContainsAny(name, "\n\x00") {
		return nil, fmt.Errorf("%q is not a time zone; use a name such as Europe/Berlin", name)
	}
	f, err := r.files.OpenFile(fstree.Clean(zoneDir+name), unix.O_PATH, 0) // zones are often links to others
	if errors.Is(err, fs.ErrNotExist) {
		f, err = os.OpenFile(zoneDir+name, unix.O_PATH, 0)
	}
	if err != nil {
		return nil, fmt.Errorf("there is no time zone %q in the container or on its host; "+
			"check the name, or install tzdata: %w", name, err)
	}
	defer f.Close()
	if st, err := f.Stat(); err != nil || !st.Mode().IsRegular() { // reading a pipe could block forever
		return nil, fmt.Errorf("the time zone %q is not a file", name)
	}
	z, err := os.OpenFile(fmt.Sprintf("/proc/self/fd/%d", f.Fd()), os.O_RDONLY|unix.O_NONBLOCK|unix.O_NOCTTY, 0)
	if err != nil {
		return nil, err
	}
	defer z.Close()
	b, err := io.ReadAll(io.LimitReader(z, maxFile))
	if err == nil && !bytes.HasPrefix(b, []byte("TZif")) {
		err = fmt.Errorf("%q is not a time zone; use a name such as Europe/Berlin", name)
	}
	return b, err
}
