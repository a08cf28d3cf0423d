package runtime

import "strings"

// Red Hat distributions before systemd read the hostname and the time zone from these files.
const (
	SysconfigNetwork = "/etc/sysconfig/network"
	SysconfigClock   = "/etc/sysconfig/clock"
)

// SetSysconfig sets a variable in the content of a sysconfig file, which is a list of shell assignments.
func SetSysconfig(content []byte, name, value string) []byte {
	var out strings.Builder
	for line := range strings.Lines(string(content)) {
		if !strings.HasPrefix(strings.TrimSpace(line), name+"=") {
			out.WriteString(strings.TrimSuffix(line, "\n") + "\n")
		}
	}
	out.WriteString(name + `="` + value + "\"\n")
	return []byte(out.String())
}
