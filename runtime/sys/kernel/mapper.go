package kernel

import (
	"os"
	"regexp"
	"strconv"
)

var mapperLine = regexp.MustCompile(`(?m)^ *(\d+) device-mapper$`)

// MapperMajor returns the major number of the device mapper, which may differ between hosts and boots. It is 0 if the
// module is not loaded.
func MapperMajor() uint32 {
	devices, _ := os.ReadFile("/proc/devices") // without it, there is no match
	match := mapperLine.FindSubmatch(devices)
	if match == nil {
		return 0
	}
	major, _ := strconv.Atoi(string(match[1])) // the pattern matches only digits
	return uint32(major)
}
