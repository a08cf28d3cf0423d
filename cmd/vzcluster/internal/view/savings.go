package view

import (
	"fmt"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
)

// Savings says what reserving by demand would save, and how many containers have no demand. It may return "".
func Savings(s api.Savings) string {
	var lines []string
	if !s.Enabled && s.ByLimits.Hosts > 0 {
		lines = append(lines, describeSavings(s.ByLimits, s.ByDemand))
	}
	if s.Unmeasured > 0 {
		lines = append(lines, "the demand of "+Count(s.Unmeasured, "container")+
			" is not measured yet, so the limits count instead")
	}
	return strings.Join(lines, "\n")
}

func describeSavings(limits, demand api.Footprint) string {
	const setting = "'vzcluster settings set --reserve-by demand'"
	var saved []string
	if hosts := limits.Hosts - demand.Hosts; hosts > 0 {
		saved = append(saved, Count(hosts, "more host"))
	}
	if watts := limits.Watts - demand.Watts; watts > 0 {
		saved = append(saved, fmt.Sprintf("%d W", watts))
	}
	if len(saved) == 0 {
		return setting + " would save no further host"
	}
	return fmt.Sprintf("%s would save %s: the containers would need %s instead of %s", setting,
		strings.Join(saved, " and "), footprint(demand), footprint(limits))
}

func footprint(f api.Footprint) string {
	if f.Watts == 0 {
		return Count(f.Hosts, "host")
	}
	return fmt.Sprintf("%s (%d W)", Count(f.Hosts, "host"), f.Watts)
}
