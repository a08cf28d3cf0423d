package scan

import (
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// addTmpfsFile adds the file behind a link in /proc to runtime.Process.TmpfsFiles.
func (f *databaseFinder) addTmpfsFile(
	files []runtime.TmpfsFile, name, link string, mount *mountinfo.Info,
) []runtime.TmpfsFile {
	if toleratesNewIdentity(name) {
		return files
	}
	var st unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, link, unix.AT_STATX_DONT_SYNC, unix.STATX_INO, &st) != nil {
		return files // it was closed
	}

	file := runtime.TmpfsFile{Path: name, Mount: f.mountPoint(mount), Minor: uint32(mount.Minor), Inode: st.Ino}
	i := slices.IndexFunc(files, func(other runtime.TmpfsFile) bool { return other.Minor == file.Minor })
	if i < 0 {
		_ = keep(f.budget, "the open files", name) // the budget keeps the error
		return append(files, file)
	}
	if file.Inode > files[i].Inode {
		_ = f.budget.Spend("the open files", textCopies*(len(name)-len(files[i].Path)))
		files[i] = file
	}
	return files
}

// toleratesNewIdentity reports whether a file is one that an idle system holds without comparing its numbers.
func toleratesNewIdentity(name string) bool {
	ofSystemd := strings.HasPrefix(name, "/run/systemd/") || strings.HasPrefix(name, "/run/log/journal/")
	return ofSystemd || strings.HasSuffix(name, ".pid")
}
