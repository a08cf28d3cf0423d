package runtime

import (
	"strconv"
	"strings"
)

// Application is a program that a container runs instead of an init system.
type Application struct {
	Args       []string // the program is searched in the PATH of Spec.Env
	User       string   // as in ExecOptions
	Dir        string   // working directory, created if it is missing; empty: /
	StopSignal int
}

// StartError is a message for the user about why the application of a container cannot be started.
type StartError string

func (s StartError) Error() string { return string(s) }

// Exited returns the reason for an exit with a status from 0 to 255. 128+N stands for signal N, as in a shell.
func Exited(status int) ExitReason {
	if status == 0 {
		return Finished
	}
	return ExitReason("status " + strconv.Itoa(status))
}

// Status returns the status that Exited was given, and false for any other reason.
func (r ExitReason) Status() (int, bool) {
	status, err := strconv.Atoi(strings.TrimPrefix(string(r), "status "))
	return status, err == nil || r == Finished
}
