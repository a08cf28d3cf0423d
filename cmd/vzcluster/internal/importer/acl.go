package importer

import (
	"archive/tar"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// aclNames turns the names in the ACLs of an archive back into IDs. GNU tar 1.34 writes the names that the IDs have on
// the host, which need not be those in the container. An account is written as user:NAME or group:NAME.
type aclNames struct {
	given    map[string]string // IDs by account, from the user
	named    map[string]string // by account without a known ID: a file whose ACL has it
	accounts map[string]string // the container's account files, by "user" and "group"
}

func accountFiles() map[string]string {
	return map[string]string{"etc/passwd": "user", "etc/group": "group"}
}

var namedEntry = regexp.MustCompile(`(?m)^(user|group):[^:\n]*[^:\n0-9][^:\n]*:[rwx-]+$`)

// number replaces the names whose IDs are known in the ACLs of an entry, and reports whether others remain. With
// debian, the archive was made on Debian.
func (a aclNames) number(h *tar.Header, debian bool) (named bool) {
	for _, kind := range []string{"access", "default"} {
		key := "SCHILY.acl." + kind
		if h.PAXRecords[key] == "" || h.PAXRecords["SCHILY.xattr.system.posix_acl_"+kind] != "" {
			continue
		}
		h.PAXRecords[key] = namedEntry.ReplaceAllStringFunc(h.PAXRecords[key], func(entry string) string {
			f := strings.Split(entry, ":")
			account := f[0] + ":" + f[1]
			id := a.given[account]
			if id == "" && debian {
				id = debianID(f[0], f[1])
			}
			if id == "" {
				a.named[account] = h.Name
				named = true
				return entry
			}
			return f[0] + ":" + id + ":" + f[2]
		})
	}
	return named
}

// debianID returns the ID that a user or group has on every Debian system, or "".
func debianID(kind, name string) string {
	fixed := " root:0 daemon:1 bin:2 sys:3 lp:7 mail:8 news:9 uucp:10 proxy:13 www-data:33 backup:34 list:38 irc:39 " +
		"gnats:41"
	if kind == "user" {
		fixed += " sync:4 games:5 man:6 nobody:65534"
	} else {
		fixed += " adm:4 tty:5 disk:6 man:12 kmem:15 dialout:20 fax:21 voice:22 cdrom:24 floppy:25 tape:26 sudo:27 " +
			"audio:29 dip:30" +
			" operator:37 src:40 shadow:42 utmp:43 video:44 sasl:45 plugdev:46 staff:50 games:60 users:100 " +
			"nogroup:65534"
	}
	_, rest, _ := strings.Cut(fixed, " "+name+":")
	id, _, _ := strings.Cut(rest, " ")
	return id
}

// check returns an error if a name remains that the container does not have either.
func (a aclNames) check() error {
	unknown := slices.DeleteFunc(slices.Sorted(maps.Keys(a.named)), func(account string) bool {
		kind, name, _ := strings.Cut(account, ":")
		return strings.Contains("\n"+a.accounts[kind], "\n"+name+":")
	})
	if len(unknown) == 0 {
		return nil
	}
	return fmt.Errorf("its ACLs, such as that of %s, name accounts that the container lacks; "+
		"look up their IDs on the host that made the archive, and add --acl-id %s=ID", a.named[unknown[0]],
		strings.Join(unknown, "=ID --acl-id "))
}
