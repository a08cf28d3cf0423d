package crontab

import (
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"
)

// daemonZone returns the time zone of a process with this environment.
func daemonZone(files fs.FS, env []string) *time.Location {
	const maxZoneFile = 64 << 10
	read := func(name string) []byte { return readFile(files, name, maxZoneFile) }
	for _, variable := range env {
		if name, ok := strings.CutPrefix(variable, "TZ="); ok {
			return namedZone(read, name)
		}
	}
	return namedZone(read, "/etc/localtime")
}

// namedZone returns the zone for a value of TZ: a file, or a rule such as "CET-1CEST,M3.5.0,M10.5.0/3". Like the C
// library, it falls back to UTC.
func namedZone(read func(name string) []byte, name string) *time.Location {
	name = strings.TrimPrefix(name, ":")
	file := name
	if !path.IsAbs(file) {
		file = "/usr/share/zoneinfo/" + name
	}
	for _, data := range [][]byte{read(path.Clean(file)[1:]), zoneFile(name)} {
		if zone, err := time.LoadLocationFromTZData(name, data); err == nil {
			return zone
		}
	}
	return time.UTC
}

// zoneFile returns a file in the format of RFC 8536 that has only a rule. Package time parses rules nowhere else.
func zoneFile(rule string) []byte {
	const headerSize, typeCount, nameLength, typeAndName = 44, 39, 43, 7
	block := make([]byte, headerSize+typeAndName)
	copy(block, "TZif2")
	block[typeCount] = 1
	block[nameLength] = 1
	return slices.Concat(block, block, []byte("\n"+rule+"\n"))
}
