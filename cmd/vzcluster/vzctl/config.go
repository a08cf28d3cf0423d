package vzctl

import (
	"cmp"
	"embed"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

// samples holds the built-in configurations for `create --config` and `set --applyconfig`.
//
//go:embed samples/*.conf-sample
var samples embed.FS

// sampleDir is OpenVZ's configuration directory. A sample there overrides a built-in one.
const sampleDir = "/etc/vz/conf"

// readSample reads a sample configuration by name, such as vswap-512m.
func readSample(name string) (params, error) {
	file := "ve-" + name + ".conf-sample"
	if !filepath.IsLocal(file) || strings.ContainsRune(name, '/') {
		return params{}, fail(codeApplyConfig, "%s is not the name of a sample configuration", name)
	}
	data, err := os.ReadFile(filepath.Join(sampleDir, file))
	if err != nil {
		data, err = samples.ReadFile("samples/" + file)
	}
	if err != nil {
		return params{}, fail(codeApplyConfig, "Sample config file not found: %s; available samples: %s", file,
			strings.Join(sampleNames(), ", "))
	}
	p, err := readConfig(string(data))
	if err != nil {
		return p, fail(codeApplyConfig, "%s: %v", file, err)
	}
	return p, nil
}

func sampleNames() []string {
	var names []string
	files, _ := fs.Glob(samples, "samples/*")
	for _, f := range files {
		names = append(names, strings.TrimSuffix(strings.TrimPrefix(filepath.Base(f), "ve-"), ".conf-sample"))
	}
	return names
}

// entry is one KEY="value" line of a configuration.
type entry struct {
	line       int
	key, value string
}

// readEntries returns the last line of each key, which is the one that OpenVZ 7 uses. It also returns warnings about
// the earlier lines, and an error for each line that is no assignment. Neither quotes a value, which may be a secret.
func readEntries(content string) (entries []entry, warnings []string, invalid []error) {
	const value = `(?:"((?:\\.|[^\\])*?)"|'([^']*)'|([^"'].*?)??)`
	assignment := regexp.MustCompile(`^(?:export\s+)?(\w+)=` + value + `(?:\s+#.*|;)?$`)
	escape := regexp.MustCompile(`\\(.)`)
	position := map[string]int{}
	for i, line := range strings.Split(content, "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		m := assignment.FindStringSubmatch(line)
		if m == nil {
			invalid = append(invalid, fmt.Errorf(`line %d: expected KEY="value"`, i+1))
			continue
		}
		e := entry{i + 1, m[1], strings.TrimSpace(escape.ReplaceAllString(m[2]+m[3]+m[4], "$1"))}
		at, repeated := position[e.key]
		if !repeated {
			position[e.key] = len(entries)
			entries = append(entries, e)
			continue
		}
		if old := entries[at]; old.value != e.value {
			warnings = append(warnings,
				fmt.Sprintf("Warning: %s in line %d is ignored: line %d sets it again", e.key, old.line, e.line))
		}
		entries[at] = e
	}
	return entries, warnings, invalid
}

// readConfig parses a sample configuration. Unsupported and unknown keys produce warnings, and invalid values an error.
func readConfig(content string) (params, error) {
	entries, warnings, invalid := readEntries(content)
	p := params{warnings: warnings}
	if len(invalid) > 0 {
		return p, fail(codeValue, "%v", invalid[0])
	}
	keys := configKeys()
	for _, e := range entries {
		for _, value := range e.values() {
			if err := keys.set(&p, e.key, value); err != nil {
				return p, fail(exitCode(err, codeValue), "line %d, %s: %v", e.line, e.key, err)
			}
		}
	}
	return p, nil
}

// Config is the translated configuration of an OpenVZ container.
type Config struct {
	Request api.CreateRequest // a limit that the configuration does not set is zero
	Ignored []string          // describes each setting that Request lacks
	Raw     map[string]string // the values of the keys that the caller translates
}

// ReadConfig translates the configuration of a container, except for the keys in raw. Like OpenVZ, it skips what is
// invalid.
func ReadConfig(content string, raw ...string) (Config, error) {
	c := Config{Raw: map[string]string{}}
	entries, warnings, invalid := readEntries(content)
	p := params{warnings: warnings}
	keys := configKeys()
	// Of two limits that conflict, the later one is skipped. These are the less important ones.
	minor := map[string]int{"DISKINODES": 1, "CPUMASK": 1}
	slices.SortStableFunc(entries, func(a, b entry) int { return minor[a.key] - minor[b.key] })
	for _, e := range entries {
		if slices.Contains(raw, e.key) {
			c.Raw[e.key] = e.value
			continue
		}
		for _, value := range e.values() {
			next := p
			next.set = maps.Clone(p.set)
			if err := cmp.Or(keys.set(&next, e.key, value), next.checkLimits()); err != nil {
				invalid = append(invalid, fmt.Errorf("%s=%s: %w", e.key, value, err))
				continue
			}
			p = next
		}
	}
	p.useOlderMemoryLimit()

	for _, err := range invalid {
		c.Ignored = append(c.Ignored, err.Error())
	}
	for _, w := range p.warnings {
		key, why, _ := strings.Cut(strings.TrimPrefix(w, "Warning: "), " ")
		c.Ignored = append(c.Ignored, strings.ToUpper(strings.TrimPrefix(key, "--"))+" "+why)
	}
	c.Request.Limits.CPUUnits = setting.Defaults().Limits.CPUUnits
	err := p.applyTo(&c.Request)
	return c, err
}

// useOlderMemoryLimit gives a memory limit to a configuration that is older than VSwap.
func (p *params) useOlderMemoryLimit() {
	key := "--privvmpages "
	limit := p.privVMBytes
	if p.slmBytes > 0 {
		key = "SLMMEMORYLIMIT "
		limit = p.slmBytes
	}
	if p.set["ram"] == nil && limit >= cluster.MinRAM {
		_ = p.put("ram", limit)
		p.warnings = slices.DeleteFunc(p.warnings, func(w string) bool { return strings.Contains(w, key) })
	}
}

// checkLimits refuses the limits and features that the cluster would refuse.
func (p *params) checkLimits() error {
	spec, err := p.set.Apply(cluster.Spec{Limits: cluster.Limits{RAM: cluster.MinRAM, CPUUnits: cluster.MinCPUUnits}})
	return cmp.Or(err, spec.Limits.Check(), spec.Features.Check())
}
