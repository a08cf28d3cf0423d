package guest

import (
	"io/fs"
	"iter"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime/sys/fstab"
)

// hardwareUnits maps the units that fail in a container, because they need hardware or the kernel, to a file of their
// package. The units of most such packages, such as smartd and chrony, have a condition of their own.
func hardwareUnits() map[string]string {
	const units = "lib/systemd/system/"
	return map[string]string{
		"audit-rules.service":  units + "audit-rules.service",
		"auditd.service":       units + "auditd.service",
		"openipmi.service":     "etc/init.d/openipmi",
		"ras-mc-ctl.service":   units + "ras-mc-ctl.service",
		"rngd.service":         units + "rngd.service",
		"run-rpc_pipefs.mount": "lib/systemd/system-generators/rpc-pipefs-generator",
		"zramswap.service":     units + "zramswap.service",
	}
}

// ServerFiles returns the changes with which the root of a physical or virtual machine boots in a container, and
// describes them in sentences. They are made once, by the import, so that the owner can undo them.
func ServerFiles(root fs.FS) (files []File, changes []string) {
	if text, changed := disableMounts(root); changed {
		files = append(files, File{Name: fstab.File, Content: text})
		changes = append(changes, "The disks, swap and network file systems in /etc/fstab were commented out.")
	}
	if names := uplinks(interfaceTexts(root)); len(names) > 0 {
		if edited := ifupdown(root, names); len(edited) > 0 {
			files = append(files, edited...)
			changes = append(changes, "Bonds, bridges and VLANs of the old interfaces no longer start; "+
				"see /etc/network/interfaces.")
		}
	}

	const dropIn = "vzcluster-import.conf"
	const condition = "# Written by 'vzcluster import'. This unit fails in a container.\n" +
		"[Unit]\nConditionVirtualization=!container\n"
	var skipped []string
	units := hardwareUnits()
	for _, unit := range slices.Sorted(maps.Keys(units)) {
		if exists(root, units[unit]) || exists(root, "usr/"+units[unit]) {
			files = append(files, File{"etc/systemd/system/" + unit + ".d/" + dropIn, condition, 0o644})
			skipped = append(skipped, unit)
		}
	}
	if len(skipped) > 0 {
		changes = append(changes, "These units need hardware or the kernel, so /etc/systemd/system/UNIT.d/"+dropIn+
			" skips them: "+strings.Join(skipped, ", ")+".")
	}
	return files, changes
}

// disableMounts returns fstab.File without the entries that only a host can mount.
func disableMounts(root fs.FS) (text string, changed bool) {
	old, _ := read(root, fstab.File)
	var out strings.Builder
	for line := range strings.Lines(old) {
		if e, ok := fstab.ParseLine(line); ok && e.NeedsHost() {
			out.WriteString(disabled)
			changed = true
		}
		out.WriteString(line)
	}
	return out.String(), changed
}

// bond matches the usual names of a bond and of its VLANs. A bond need not name its ports.
var bond = regexp.MustCompile(`^bond\d+(\.\d+)?$`)

// InterfacesFile is the main file of ifupdown. It usually includes the files in the directory InterfacesFile + ".d".
const InterfacesFile = "etc/network/interfaces"

// interfaceTexts returns at most maxBytes of the usual files of ifupdown.
func interfaceTexts(root fs.FS) (texts []string) {
	size := 0
	for _, name := range append([]string{InterfacesFile}, glob(root, InterfacesFile+".d/*")...) {
		text, _ := read(root, name)
		if size += len(text); size > maxBytes {
			break
		}
		texts = append(texts, text)
	}
	return texts
}

// options yields the lines with arguments in files of ifupdown as words, each after the interface of its stanza.
func options(texts []string) iter.Seq2[string, []string] {
	return func(yield func(string, []string) bool) {
		for _, text := range texts {
			stanza := ""
			for line := range strings.Lines(text) {
				words := strings.Fields(line)
				if len(words) < 2 {
					continue
				}
				if words[0] == "iface" {
					stanza = words[1]
				}
				if !yield(stanza, words) {
					return
				}
			}
		}
	}
}

// uplinks returns at most maxFiles bonds, bridges and VLANs of ifupdown that are built on the interfaces of a machine.
func uplinks(texts []string) (found interfaces) {
	portOptions := []string{"bond-slaves", "slaves", "bridge-ports", "vlan-raw-device"}
	isHardware := func(name string) bool { return name == "all" || bond.MatchString(name) || found.covers(name) }
	for stanza, words := range options(texts) {
		if len(found) == maxFiles {
			break
		}
		namesPorts := slices.Contains(portOptions, strings.ReplaceAll(words[0], "_", "-"))
		onHardware := namesPorts && slices.ContainsFunc(words[1:], isHardware)
		if (onHardware || bond.MatchString(stanza)) && !slices.Contains(found, stanza) {
			found = append(found, stanza)
		}
	}
	return found
}

// DisabledInterfaces returns the interfaces in files of ifupdown that do not start after an import, and the lines with
// the commands that their start would run. Each list has at most 256 entries.
func DisabledInterfaces(texts []string) (names, commands []string) {
	old := uplinks(texts)
	for stanza, words := range options(texts) {
		if !old.covers(stanza) {
			continue
		}
		if len(names) < maxFiles && !slices.Contains(names, stanza) {
			names = append(names, stanza)
		}
		isCommand := slices.Contains([]string{"pre-up", "up", "post-up"}, words[0])
		if isCommand && len(commands) < maxFiles {
			commands = append(commands, strings.Join(words, " "))
		}
	}
	return names, commands
}
