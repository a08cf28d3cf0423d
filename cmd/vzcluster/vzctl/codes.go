package vzctl

import (
	"errors"
	"fmt"

	"github.com/vzcluster/vzcluster/agent/api"
)

// Exit codes of vzctl, as numbered in its manual.
const (
	codeSystem         = 3
	codeResources      = 6  // no host has the capacity
	codeCommand        = 8  // a command in the container returned non-zero
	codeLocked         = 9  // an operation on the container is in progress
	codeNoScript       = 11 // a script does not exist
	codeAccess         = 12 // permission denied
	codeNoConfig       = 14 // there is no such container
	codeSuspend        = 16
	codeResume         = 17
	codeSyntax         = 20 // unknown or misused command or option
	codeValue          = 21 // invalid value for a command or option
	codeNoTemplate     = 29 // no template was given
	codeNotRunning     = 31
	codeRunning        = 32
	codeStop           = 33
	codeMounted        = 41
	codeExists         = 44 // the private area already exists
	codeMount          = 50
	codeUmount         = 51
	codeDestroy        = 52 // the private area cannot be deleted
	codeBadIP          = 71
	codePassword       = 74 // the password cannot be changed
	codeIPInUse        = 78
	codeIPNotAvailable = 89  // the address is outside the container pools
	codeBadTemplate    = 91  // there is no such template
	codePloop          = 99  // ploop is not supported
	codeDisabled       = 105 // the container may not be started
	codeApplyConfig    = 109 // there is no such sample configuration
	codeName           = 131 // the name is taken
	codeWait           = 133 // waiting for the start failed
	codeSnapCreate     = 156
	codeSnapDelete     = 158
	codeSnapSwitch     = 159
	codeSnapMount      = 160
	codeSnapUmount     = 161
	codeSnapshotsList  = 167
)

// failure is an error with an exit code. An empty text means that nothing more is printed.
type failure struct {
	code int
	text string
}

func (f *failure) Error() string { return f.text }

func fail(code int, format string, args ...any) error {
	return &failure{code, fmt.Sprintf(format, args...)}
}

// exitCode returns the exit code of err, or fallback if it has none.
func exitCode(err error, fallback int) int {
	var f *failure
	if errors.As(err, &f) {
		return f.code
	}
	return fallback
}

// classify maps an API error to a vzctl exit code. It uses fallback for errors without a specific code.
func classify(err error, fallback int) error {
	if err == nil {
		return nil
	}
	code := fallback
	switch api.CodeOf(err) {
	case api.CodeLocked:
		return fail(codeLocked, "Container already locked: %v", err)
	case api.CodeNoFit:
		code = codeResources
	case api.CodeDenied:
		code = codeAccess
	case api.CodeUsage:
		code = codeValue
	case api.CodeNotFound:
		code = codeNoConfig
	}
	return fail(code, "%v", err)
}
