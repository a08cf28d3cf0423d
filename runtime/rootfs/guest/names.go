package guest

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
)

// The files with names, which both the host and the container's owner change.
const (
	hostnameFile = "etc/hostname"
	hostsFile    = "etc/hosts"
	ResolvConf   = "etc/resolv.conf"
)

// These files record the settings that the host has applied last. A setting overrides the owner's edits only when it
// changes. The records are in the container, so they are also right for a snapshot, a backup and a clone.
const (
	hostnameRecord = "etc/vzcluster/applied-hostname"
	hostsRecord    = "etc/vzcluster/applied-hosts"
	resolverRecord = "etc/vzcluster/applied-dns"
)

// Records returns the files in which a host notes the names that it has applied. An import must delete them, because
// they describe another container.
func Records() []string { return []string{hostnameRecord, hostsRecord, resolverRecord} }

// IsOptional reports whether a container works without the file. Its full disk must not fail a start for such a file.
func (f File) IsOptional() bool { return f.Name == hostsRecord }

// Reader returns the content of a container's file. It fails for a link, a special file and a very large file.
type Reader func(name string) ([]byte, error)

func (r Reader) text(name string) string {
	content, err := r(name)
	if err != nil {
		return ""
	}
	return string(content)
}

// replace returns a file with new content, unless it has that content.
func (r Reader) replace(name, content string) []File {
	if r.text(name) == content {
		return nil
	}
	return []File{{name, content, 0o644}}
}

var validHostname = regexp.MustCompile(`^\w[\w.-]{0,252}$`)

// HostnameFiles returns the files to write, in this order, for a hostname and the addresses to which it resolves.
// fqdn may be empty.
func HostnameFiles(r Reader, hostname, fqdn string, addresses []netip.Addr) (files []File) {
	recorded := r.text(hostnameRecord)
	current := strings.TrimSpace(r.text(hostnameFile))
	changed := recorded != hostname+"\n"
	if changed || current == "" {
		files = r.replace(hostnameFile, hostname+"\n")
	}
	if old, err := r(runtime.SysconfigNetwork[1:]); err == nil && changed {
		content := runtime.SetSysconfig(old, "HOSTNAME", hostname)
		files = append(files, r.replace(runtime.SysconfigNetwork[1:], string(content))...)
	}

	names := withShortName(withShortName(nil, cmp.Or(fqdn, hostname)), hostname)
	renamedInside := !changed && current != hostname
	if renamedInside && validHostname.MatchString(current) {
		names = withShortName(withShortName(nil, current), hostname)
	}
	var applied []File
	if old, err := r(hostsFile); err == nil || errors.Is(err, fs.ErrNotExist) {
		hosts := parseShared(string(old))
		if recorded == "" {
			hosts.disableAddressesOf(names)
		}
		hosts.setHosts(names, addresses)
		files = append(files, r.replace(hostsFile, hosts.String())...)
		applied = r.replace(hostsRecord, hostsSetting(hostname, fqdn, addresses))
	}
	return slices.Concat(files, r.replace(hostnameRecord, hostname+"\n"), applied)
}

// ChangedHostnameFiles is HostnameFiles for a container that does not boot. It returns nothing if these settings were
// applied last, so that a migration or a resume leaves the files as their owner has edited them.
func ChangedHostnameFiles(r Reader, hostname, fqdn string, addresses []netip.Addr) []File {
	if r.text(hostsRecord) == hostsSetting(hostname, fqdn, addresses) {
		return nil
	}
	return HostnameFiles(r, hostname, fqdn, addresses)
}

func hostsSetting(hostname, fqdn string, addresses []netip.Addr) string {
	return fmt.Sprintln(hostname, fqdn, addresses)
}

// withShortName appends a hostname and its first label, unless names has them.
func withShortName(names []string, hostname string) []string {
	short, _, _ := strings.Cut(hostname, ".")
	for _, name := range []string{hostname, short} {
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

const (
	loopback4 = "127.0.0.1\tlocalhost"
	loopback6 = "::1\tlocalhost ip6-localhost ip6-loopback"
)

// disableAddressesOf comments out the addresses that the names had on the machine that the file comes from.
func (f *sharedFile) disableAddressesOf(names []string) {
	for i, l := range f.lines {
		address, err := netip.ParseAddr(l.key())
		isForeign := err == nil && !address.IsLoopback() && !l.ours
		if isForeign && slices.ContainsFunc(names, l.has) {
			f.lines[i].text = disabled + l.text
		}
	}
}

// setHosts replaces the host's lines. They follow the owner's, because the first line with a name counts.
func (f *sharedFile) setHosts(names []string, addresses []netip.Addr) {
	f.removed = nil
	f.lines = slices.DeleteFunc(f.lines, func(l line) bool { return l.ours })
	ensure := func(text, name string) {
		wanted := line{text, true}
		if !slices.ContainsFunc(f.lines, func(l line) bool { return l.key() == wanted.key() && l.has(name) }) {
			f.lines = append(f.lines, wanted)
		}
	}
	ensure(loopback4, "localhost")
	ensure(loopback6, "localhost")
	if len(addresses) == 0 {
		addresses = []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 1, 1})} // as Debian's installer does
	}
	for _, a := range addresses {
		ensure(a.String()+"\t"+strings.Join(names, " "), names[0])
	}
}

// ResolverFiles returns the files to write, in this order, for the lines of runtime.Spec.ResolvConf and for its
// DNSSetting.
func ResolverFiles(r Reader, lines, setting string) []File {
	wanted := parseShared(lines).lines
	recorded := r.text(resolverRecord)
	changed := recorded != setting+"\n"
	record := r.replace(resolverRecord, setting+"\n")

	old, err := r(ResolvConf)
	isSpecial := err != nil && !errors.Is(err, fs.ErrNotExist)
	if isSpecial && !changed {
		return record
	}
	if err != nil || recorded == "" { // the file is that of the machine on which the template was built
		old = nil
	}

	f := parseShared(string(old))
	if changed || len(old) == 0 {
		f.claim("search", "domain", "nameserver")
	}
	if !f.marked {
		return record // the owner has replaced the file
	}
	f.update(wanted)
	return append(r.replace(ResolvConf, f.String()), record...)
}

// IsUnservedLink reports whether a link from /etc/resolv.conf leads to a file without name servers after a boot. The
// programs that write such files in /run learn the servers from interfaces that they do not manage here.
// systemd-resolved gets them from NetworkFiles.
func IsUnservedLink(root fs.FS, target string) bool {
	isResolved := strings.Contains(target, "/run/systemd/resolve/")
	return strings.Contains(target, "/run/") && !isResolved && !exists(root, OwnNetwork)
}
