package doctor

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
)

// version holds major, minor, patch and release candidate. The last is release for a final version.
type version [4]int

const release = math.MaxInt

func (v version) less(w version) bool { return slices.Compare(v[:], w[:]) < 0 }

// parseVersion finds the first version number in a text.
func parseVersion(s string) (version, bool) {
	m := regexp.MustCompile(`(\d+)\.(\d+)(?:\.(\d+))?(?:-rc\.?(\d+))?`).FindStringSubmatch(s)
	if m == nil {
		return version{}, false
	}
	v := version{3: release}
	for i, digits := range m[1:] {
		if digits == "" {
			continue
		}
		n, err := strconv.Atoi(digits)
		if err != nil {
			return version{}, false
		}
		v[i] = n
	}
	return v, true
}

// broken returns a finding and true if a program is missing or does not run.
func broken(name string, p Program, impact string) (Finding, bool) {
	switch {
	case p.Path == "":
		return bad(name, "not found", impact, reinstall), true
	case p.Error != "":
		return bad(name, p.Path+" does not run: "+p.Error, impact, reinstall), true
	}
	return Finding{}, false
}

// criu checks the CRIU version. Versions before 4.2 fail on TCP sockets since Linux 6.16, which rejects SO_PASSCRED on
// them.
func criu(f Facts) Finding {
	const name, impact = "criu", "live migration"
	if b, is := broken(name, f.CRIU, impact); is {
		return b
	}
	found := fmt.Sprintf("%s %s", f.CRIU.Path, f.CRIU.Version)
	if v, ok := parseVersion(f.CRIU.Version); !ok || v.less(version{4, 2, 0, release}) {
		return bad(name, found+", 4.2 or newer is needed", impact, reinstall)
	}
	return good(name, found)
}

func criuCheckFinding(f Facts) Finding {
	const name = "criu check"
	switch {
	case f.CRIU.Path == "" || f.CRIU.Error != "" || !f.Root:
		return warn(name, "skipped", "it is unknown whether this kernel supports live migration",
			"fix the problems above, then run: vzcluster doctor")
	case f.Check != "":
		return bad(name, f.Check, "live migration",
			f.CRIU.Path+" check --all, then boot a kernel with the features that it lists")
	}
	return good(name, "good")
}

// runc checks that runc has the container escape fixes of November 2025. Fixed versions before 1.4 get a warning: they
// are untested, and we write the state of a restored container in runc's own format.
func runc(f Facts) Finding {
	const name = "runc"
	if b, is := broken(name, f.Runc, "containers"); is {
		return b
	}
	found := fmt.Sprintf("%s %s", f.Runc.Path, f.Runc.Version)
	v, ok := parseVersion(f.Runc.Version)
	switch {
	case !ok || !hasEscapeFixes(v):
		return bad(name, found+" lacks the fixes for CVE-2025-31133, CVE-2025-52565 and CVE-2025-52881",
			"isolation: a hostile template can write to the host's /proc", reinstall)
	case v.less(version{1, 4, 0, release}):
		return warn(name, found+", only 1.4 and newer are tested",
			"an older runc may not recognize a migrated container", reinstall)
	}
	return good(name, found)
}

func hasEscapeFixes(v version) bool {
	switch {
	case v[0] == 1 && v[1] == 2:
		return !v.less(version{1, 2, 8, release})
	case v[0] == 1 && v[1] == 3:
		return !v.less(version{1, 3, 3, release})
	}
	return !v.less(version{1, 4, 0, 3})
}

// restic checks the version of restic. Versions before 0.19 are untested, and have other exit codes. Only backups need
// it.
func restic(f Facts) Finding {
	const name, impact = "restic", "backups"
	if b, is := broken(name, f.Restic, impact); is {
		b.Warning = true
		return b
	}
	v, ok := parseVersion(f.Restic.Version)
	found := fmt.Sprintf("%s %d.%d.%d", f.Restic.Path, v[0], v[1], v[2])
	if !ok || v.less(version{0, 19, 0, release}) {
		return warn(name, found+", 0.19 or newer is needed", impact, reinstall)
	}
	return good(name, found)
}

// optionalProgram is a program that some commands use.
type optionalProgram struct{ name, impact, remedy string }

func optionalPrograms() []optionalProgram {
	return []optionalProgram{
		{"mmdebstrap", "`template build` for Debian; `template import` still works", setup},
		{"busybox", "`template build busybox`", setup},
		{"ip", "the lab, and inspecting a container's network by hand", setup},
		{"nft", "inspecting firewall rules by hand; the agent does not need it", setup},
	}
}

func programs(f Facts) []Finding {
	var all []Finding
	for _, p := range optionalPrograms() {
		if slices.Contains(f.Missing, p.name) {
			all = append(all, warn(p.name, "not found", p.impact, p.remedy))
		} else {
			all = append(all, good(p.name, "yes"))
		}
	}
	return all
}
