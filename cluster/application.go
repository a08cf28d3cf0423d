package cluster

import (
	"cmp"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// Application says what a container runs instead of an init system. A template has the values of its OCI image. A
// container has only the values that override them.
type Application struct {
	Entrypoint []string          `json:"entrypoint,omitempty"`  // program and first arguments; one empty string: none
	Command    []string          `json:"command,omitempty"`     // follows the entry point
	Env        map[string]string `json:"env,omitempty"`         // also for an init system and for exec
	User       string            `json:"user,omitempty"`        // USER[:GROUP], by name or ID; empty: root
	WorkDir    string            `json:"workdir,omitempty"`     // empty: /
	StopSignal string            `json:"stop_signal,omitempty"` // name or number; empty: SIGTERM
}

// HiddenValue replaces the value of an environment variable for a user who may not read it.
const HiddenValue = "(hidden)"

// maxApplication limits the bytes of an Application, which every host keeps in memory.
const maxApplication = 64 << 10

// Over returns what a container with the settings a runs from an image, by Docker's rules. The result has no Args if
// the container boots the init of its template instead, and then only Env is set.
func (a Application) Over(image Application) Application {
	out := Application{
		Entrypoint: image.Entrypoint, Command: image.Command, Env: MergeEnv(image.Env, a.Env),
		User: cmp.Or(a.User, image.User), WorkDir: cmp.Or(a.WorkDir, image.WorkDir),
		StopSignal: cmp.Or(a.StopSignal, image.StopSignal),
	}
	if len(a.Entrypoint) > 0 { // the image's command was meant for the image's entry point
		out.Entrypoint = a.Entrypoint
		out.Command = nil
	}
	if slices.Equal(out.Entrypoint, []string{""}) {
		out.Entrypoint = nil
	}
	if len(a.Command) > 0 {
		out.Command = a.Command
	}

	args := out.Args()
	if len(args) == 0 || isInit(args[0]) {
		return Application{Env: out.Env}
	}
	fromImage := len(a.Entrypoint)+len(a.Command) == 0
	if fromImage && isShell(args) {
		return Application{Env: out.Env}
	}
	return out
}

// isInit reports whether a program is the init system of a distribution.
func isInit(program string) bool {
	return slices.Contains([]string{"/sbin/init", "/usr/sbin/init", "/lib/systemd/systemd", "/usr/lib/systemd/systemd"},
		program)
}

// isShell reports whether a command line is an interactive shell, as in the base images of distributions. Without a
// terminal it would exit at once.
func isShell(args []string) bool {
	return len(args) == 1 && slices.Contains([]string{"sh", "ash", "bash", "dash"}, path.Base(args[0]))
}

// Args returns the command line.
func (a Application) Args() []string { return slices.Concat(a.Entrypoint, a.Command) }

// Environment returns the variables as sorted NAME=VALUE pairs.
func (a Application) Environment() (pairs []string) {
	for _, name := range slices.Sorted(maps.Keys(a.Env)) {
		pairs = append(pairs, name+"="+a.Env[name])
	}
	return pairs
}

// WithoutSecrets returns a copy in which every variable has HiddenValue.
func (a Application) WithoutSecrets() Application {
	a.Env = maps.Clone(a.Env)
	for name := range a.Env {
		a.Env[name] = HiddenValue
	}
	return a
}

// Equal reports whether a and b have the same values.
func (a Application) Equal(b Application) bool {
	sameArgs := slices.Equal(a.Entrypoint, b.Entrypoint) && slices.Equal(a.Command, b.Command)
	sameEnvironment := maps.Equal(a.Env, b.Env) && a.User == b.User && a.WorkDir == b.WorkDir
	return sameArgs && sameEnvironment && a.StopSignal == b.StopSignal
}

// EnvChanges returns the variables to set and the sorted names to remove, to turn one environment into another.
func EnvChanges(from, to map[string]string) (set map[string]string, removed []string) {
	for _, name := range slices.Sorted(maps.Keys(MergeEnv(from, to))) {
		was, had := from[name]
		if is, has := to[name]; !has {
			removed = append(removed, name)
		} else if !had || was != is {
			set = MergeEnv(set, map[string]string{name: is})
		}
	}
	return set, removed
}

// MergeEnv returns a new map with the variables of both, or nil if there are none.
func MergeEnv(base, over map[string]string) map[string]string {
	if len(base)+len(over) == 0 {
		return nil
	}
	all := map[string]string{}
	maps.Copy(all, base)
	maps.Copy(all, over)
	return all
}

var userPattern = regexp.MustCompile(`^([^:\s]+(:[^:\s]+)?)?$`)

// Check validates the values. Its errors quote no value of a variable.
func (a Application) Check() error {
	all := strings.Join(slices.Concat(a.Args(), a.Environment(), []string{a.User, a.WorkDir}), " ")
	switch {
	case len(all) > maxApplication:
		return Refuse(ErrInvalid,
			"the command and the environment have %d bytes, and the maximum is %d; put large values into files",
			len(all), maxApplication)
	case strings.Contains(all, "\x00"):
		return Refuse(ErrInvalid,
			"the command, the environment, the user and the working directory cannot contain a NUL character")
	case a.WorkDir != "" && !path.IsAbs(a.WorkDir):
		return Refuse(ErrInvalid, "invalid working directory %q; use an absolute path", a.WorkDir)
	case !userPattern.MatchString(a.User):
		return Refuse(ErrInvalid, "invalid user %q; use USER or USER:GROUP, by name or ID", a.User)
	case a.Signal() == 0:
		return Refuse(ErrInvalid, "invalid stop signal %q; use a name such as SIGQUIT, or a number", a.StopSignal)
	}
	for _, name := range slices.Sorted(maps.Keys(a.Env)) {
		if name == "" || strings.Contains(name, "=") || strings.ContainsFunc(name, unicode.IsSpace) {
			return Refuse(ErrInvalid, "the name of an environment variable cannot be empty or contain a space or '='")
		}
		if a.Env[name] == HiddenValue {
			return Refuse(ErrInvalid,
				"the value of the variable %s was hidden from the viewer who exported it; give the real value", name)
		}
	}
	return nil
}

// Signal returns the Linux number of the stop signal, or 0 if it is invalid.
func (a Application) Signal() int {
	const rtMin, rtMax = 34, 64
	name := strings.TrimPrefix(strings.ToUpper(cmp.Or(a.StopSignal, "TERM")), "SIG")
	names := strings.Fields("HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT " +
		"STOP TSTP TTIN TTOU " +
		"URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS")
	if i := slices.Index(names, name); i >= 0 {
		return i + 1
	}
	base := 0
	if offset, ok := strings.CutPrefix(name, "RTMIN"); ok {
		base = rtMin
		name = cmp.Or(offset, "0")
	} else if offset, ok := strings.CutPrefix(name, "RTMAX"); ok {
		base = rtMax
		name = cmp.Or(offset, "0")
	}
	if n, err := strconv.Atoi(name); err == nil && base+n > 0 && base+n <= rtMax {
		return base + n
	}
	return 0
}

// ExitedCleanly is the detail of a container whose application has finished without an error.
const ExitedCleanly = "its command exited with status 0"

// Finished reports whether a container with this state and detail was started, and its application has ended well.
func Finished(state ContainerState, detail string) bool {
	ended := state == Stopped || state == Failed
	return ended && strings.HasSuffix(detail, ExitedCleanly)
}
