package guest

import (
	"cmp"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
)

// OwnNetwork is the file by which a container says that it configures its interfaces itself.
const OwnNetwork = "etc/vzcluster/own-network"

// NetworkFiles returns the files that keep network managers away from the interfaces that the host configures.
//
// Managers that read /run get their files there even if they are not installed, which covers a later installation. The
// others have their files in /etc changed.
func NetworkFiles(root fs.FS, s runtime.Spec) []File {
	if exists(root, OwnNetwork) {
		return nil
	}
	var nics interfaces
	for _, nic := range s.NICs {
		nics = append(nics, cmp.Or(nic.Name, "eth0"))
	}
	files := slices.Concat(ifupdown(root, nics), ifcfg(root, nics), dhcpcd(root, nics))
	if s.Systemd {
		files = append(files, systemd(nics, s.DNS, s.Search)...)
	}
	if s.Systemd || exists(root, "etc/init.d") || exists(root, "etc/NetworkManager") {
		files = append(files, networkManager(nics))
	}
	return files
}

// interfaces holds the names of the interfaces that the host configures.
type interfaces []string

// hardware matches the names that Linux, udev, OpenVZ and systemd-nspawn give to a machine's own interfaces.
var hardware = regexp.MustCompile(`^((eth|venet|host|em)\d+|en[opsPX]\d\w*|enx[0-9a-f]{12})$`)

// covers reports whether a manager must not start an interface: the host configures it or its parent, or it belonged
// to the machine that the files come from. The container's own bridges and tunnels are not covered.
func (nics interfaces) covers(name string) bool {
	parent := name
	if i := strings.IndexAny(name, ":."); i >= 0 { // an alias or a VLAN
		parent = name[:i]
	}
	return slices.Contains(nics, name) || slices.Contains(nics, parent) || hardware.MatchString(parent)
}

// patterns returns shell patterns for the interfaces, and for the usual names of those that are added later.
func (nics interfaces) patterns() []string {
	others := slices.DeleteFunc(slices.Clone(nics), func(name string) bool { return strings.HasPrefix(name, "eth") })
	return append([]string{"eth*"}, others...)
}

// systemd returns the files for systemd-networkd, which netplan uses too, and for the units of other managers.
func systemd(nics interfaces, nameServers, domains []string) []File {
	const unmanaged = "\n[Link]\nUnmanaged=yes\n"
	dropIn := func(unit, content string) File {
		return File{"run/systemd/system/" + unit + ".service.d/zz-vzcluster.conf", header + content, 0o644}
	}
	var excluded []string
	for _, p := range append(nics.patterns(), "venet*", "en[opsx]*") {
		excluded = append(excluded, p)
		if !strings.HasSuffix(p, "*") {
			excluded = append(excluded, p+":*")
		}
	}
	files := []File{
		// The first file that matches applies, and "0-" sorts before "00-". The second file covers an interface of any
		// name that is added later. It leaves out the ports of systemd-nspawn.
		{
			"run/systemd/network/0-vzcluster.network",
			header + "[Match]\nName=" + strings.Join(nics.patterns(), " ") + "\n" + unmanaged, 0o644,
		},
		{
			"run/systemd/network/0-vzcluster-veth.network",
			header + "[Match]\nDriver=veth\nName=!ve-* vb-*\n" + unmanaged, 0o644,
		},
		// Routed interfaces have routing rules, which belong to no link.
		{
			"run/systemd/networkd.conf.d/zz-vzcluster.conf",
			header + "[Network]\nManageForeignRoutingPolicyRules=no\n", 0o644,
		},
		// Installing systemd-resolved replaces /etc/resolv.conf, from which it would otherwise read the name servers.
		{
			"run/systemd/resolved.conf.d/0-vzcluster.conf",
			header + "[Resolve]\nFallbackDNS=\nFallbackDNS=" + strings.Join(nameServers, " ") +
				"\nDomains=" + strings.Join(domains, " ") + "\n", 0o644,
		},
		dropIn("networking", "[Service]\nEnvironment=\"EXCLUDE_INTERFACES="+strings.Join(excluded, " ")+"\"\n"),
	}
	// The network is up before init starts. These units would wait two minutes for a managed interface.
	for _, unit := range []string{"systemd-networkd-wait-online", "systemd-networkd-wait-online@"} {
		files = append(files, dropIn(unit, "[Service]\nExecStart=\nExecStart=/bin/true\n"))
	}
	// These managers read nothing from /run, and have no work besides the interfaces of the host.
	for _, unit := range []string{"dhcpcd", "dhcpcd@", "connman", "connman-wait-online"} {
		files = append(files, dropIn(unit, "[Unit]\nConditionPathExists=/"+OwnNetwork+"\n"))
	}
	return files
}

// networkManager returns the file for NetworkManager. It names the interfaces twice, because a file in /etc may replace
// either setting.
func networkManager(nics interfaces) File {
	// type:veth would not match: an interface whose peer is in another namespace has the type ethernet.
	devices := "driver:veth;interface-name:" + strings.Join(nics.patterns(), ";interface-name:")
	return File{"run/NetworkManager/conf.d/zz-vzcluster.conf", header + "[main]\ndns=none\nrc-manager=unmanaged\n\n" +
		"[keyfile]\nunmanaged-devices+=" + devices + "\n\n[device-vzcluster]\nmatch-device=" + devices +
		"\nmanaged=0\n", 0o644}
}

// disabled marks a line that was commented out.
const disabled = "# disabled by vzcluster: "

// ifupdown changes /etc/network/interfaces and the files that it includes. ifupdown2, ifupdown-ng and BusyBox read the
// same format.
func ifupdown(root fs.FS, nics interfaces) []File {
	const main = "etc/network/interfaces"
	var files []File
	var all interfacesFile
	loopback := "iface lo inet loopback\n"
	if exists(root, "bin/busybox") { // its loopback method fails, because the host has brought lo up with its address
		loopback = "iface lo inet manual\n"
	}
	names := append([]string{main}, glob(root, main+".d/*")...)
	size := 0
	patterns := 0
	for i := 0; i < min(len(names), maxFiles) && size < maxBytes; i++ {
		old, ok := read(root, names[i])
		if !ok {
			continue
		}
		size += len(old)
		f := editInterfaces(old, nics, loopback)
		if f.text != old {
			files = append(files, File{Name: names[i], Content: f.text})
		}
		all.startsLoopback = all.startsLoopback || f.startsLoopback
		all.definesLoopback = all.definesLoopback || f.definesLoopback
		for _, pattern := range f.includes[:min(len(f.includes), maxFiles-patterns)] {
			patterns++
			if !path.IsAbs(pattern) {
				pattern = path.Join("/", path.Dir(names[i]), pattern)
			}
			for _, name := range glob(root, path.Clean(pattern)[1:]) {
				if len(names) < maxFiles && !slices.Contains(names, name) {
					names = append(names, name)
				}
			}
		}
	}
	// Alpine's service fails if it starts no interface, and so do the services that need it.
	if len(files) > 0 && !all.startsLoopback {
		first := &files[0]
		first.Content = strings.TrimSuffix(first.Content, "\n") + "\n\nauto lo\n"
		if !all.definesLoopback {
			first.Content += loopback
		}
	}
	return files
}

// interfacesFile is the result of editInterfaces.
type interfacesFile struct {
	text                            string
	includes                        []string // shell patterns
	startsLoopback, definesLoopback bool
}

// editInterfaces removes the covered interfaces from the lines that start interfaces at boot. loopback is the line
// that must define lo.
func editInterfaces(text string, nics interfaces, loopback string) (f interfacesFile) {
	var out strings.Builder
	var stanza string
	var start, end int // of the entry, which may have several lines
	for line := range strings.Lines(text) {
		end += len(line)
		entry := text[start:end]
		isComment := len(entry) == len(line) && strings.HasPrefix(strings.TrimSpace(line), "#")
		if strings.HasSuffix(line, "\\\n") && !isComment {
			continue
		}
		words := append(strings.Fields(strings.ReplaceAll(entry, "\\\n", " ")), "")
		keyword := words[0]
		args := words[min(1, len(words)-1) : len(words)-1]
		switch {
		case keyword == "source":
			f.includes = append(f.includes, args...)
		case keyword == "source-directory" && len(args) > 0:
			f.includes = append(f.includes, args[0]+"/*")
		case keyword == "iface" && len(args) > 0:
			stanza = args[0][:min(len(args[0]), maxName)]
			f.definesLoopback = f.definesLoopback || stanza == "lo"
			if line := strings.Join(args, " "); line == "lo inet loopback" && loopback != "iface "+line+"\n" {
				entry = disabled + "iface " + line + "\n" + loopback
			}
		case keyword == "auto" || strings.HasPrefix(keyword, "allow-"):
			if len(args) == 0 { // in ifupdown-ng it refers to the current stanza
				args = []string{stanza}
			}
			kept := slices.DeleteFunc(slices.Clone(args), func(word string) bool {
				name, _, _ := strings.Cut(word, "=")                    // as in eth0=office
				return nics.covers(name) || strings.Contains(name, "/") // a pattern, as in /eth*
			})
			f.startsLoopback = f.startsLoopback || slices.Contains(kept, "lo")
			if len(kept) < len(args) {
				entry = disabled + strings.Join(words[:len(words)-1], " ") + "\n"
				if len(kept) > 0 {
					entry += keyword + " " + strings.Join(kept, " ") + "\n"
				}
			}
		}
		out.WriteString(entry)
		start = end
	}
	f.text = out.String() + text[start:]
	return f
}

// ifcfg changes the interface files of Red Hat's network-scripts and of SUSE's wicked, which are shell assignments.
func ifcfg(root fs.FS, nics interfaces) (files []File) {
	for _, kind := range []struct{ prefix, variable, off string }{
		{"etc/sysconfig/network-scripts/ifcfg-", "ONBOOT", "no"},
		{"etc/sysconfig/network/ifcfg-", "STARTMODE", "off"},
	} {
		size := 0
		for _, name := range glob(root, kind.prefix+"*") {
			old, ok := read(root, name)
			size += len(old)
			if size > maxBytes {
				break
			}
			device := cmp.Or(shellValue(old, "DEVICE"), strings.TrimPrefix(name, kind.prefix))
			if ok && nics.covers(device) && shellValue(old, kind.variable) != kind.off {
				// Unquoted, because old scripts search for this text.
				text := strings.TrimSuffix(old, "\n") + "\n# Added by vzcluster.\n" + kind.variable + "=" +
					kind.off + "\n"
				files = append(files, File{Name: name, Content: text})
			}
		}
	}
	return files
}

// shellValue returns the last value that a list of shell assignments gives to a variable.
func shellValue(text, variable string) (value string) {
	for line := range strings.Lines(text) {
		if rest, ok := strings.CutPrefix(strings.TrimSpace(line), variable+"="); ok {
			rest, _, _ = strings.Cut(rest, "#")
			value = strings.Trim(rest, "\"' \t")
		}
	}
	return value
}

// dhcpcd changes /etc/dhcpcd.conf. The lines go first, because later ones may belong to the block of an interface.
func dhcpcd(root fs.FS, nics interfaces) []File {
	const name, mark = "etc/dhcpcd.conf", "# The next two lines are written by vzcluster at each start.\n"
	old, ok := read(root, name)
	if !ok {
		return nil
	}
	rest := regexp.MustCompile(regexp.QuoteMeta(mark)+`(denyinterfaces .*\n)?(nohook resolv\.conf\n)?`).
		ReplaceAllString(old, "")
	text := mark + "denyinterfaces " + strings.Join(nics.patterns(), " ") + "\nnohook resolv.conf\n" + rest
	if text == old {
		return nil
	}
	return []File{{Name: name, Content: text}}
}
