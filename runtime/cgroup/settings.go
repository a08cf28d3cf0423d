package cgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
)

// setting is one value of a limit file.
type setting struct {
	file     string
	key      string // for a file with several values: the device, or "default"
	value    string
	none     string // the value for no limit; it is skipped if the file is missing
	resource string // the limited resource, for error messages
}

// text returns what must be written to the file to set value.
func (s setting) text(value string) string {
	switch {
	case s.key != "":
		return s.key + " " + value
	case value == "": // the kernel ignores an empty write
		return "\n"
	}
	return value
}

// current reads the current value.
func (s setting) current() (string, error) {
	b, err := os.ReadFile(s.file)
	if err != nil {
		return "", err
	}
	text := strings.TrimSpace(string(b))
	if s.key == "" {
		return text, nil
	}
	for line := range strings.Lines(text) {
		if v, ok := strings.CutPrefix(line, s.key+" "); ok {
			return strings.TrimSpace(v), nil
		}
	}
	return s.none, nil
}

// applySettings writes all settings. If one fails, it rolls back the others.
func applySettings(ss []setting) error {
	var undo []func() error
	for _, s := range ss {
		old, err := s.current()
		if errors.Is(err, fs.ErrNotExist) && s.none == s.value {
			continue
		}
		if err == nil && old == s.value {
			continue
		}
		if err == nil {
			err = os.WriteFile(s.file, []byte(s.text(s.value)), 0)
		}
		if err != nil {
			return errors.Join(s.wrapError(err), rollBack(undo))
		}
		undo = append(undo, func() error { return os.WriteFile(s.file, []byte(s.text(old)), 0) })
	}
	return nil
}

func (s setting) wrapError(err error) error {
	if errors.Is(err, fs.ErrNotExist) && s.resource != "" {
		return runtime.UnsupportedError(fmt.Sprintf("cannot limit %s on this host: its kernel has no %s", s.resource,
			s.file))
	}
	return err
}

func rollBack(undo []func() error) error {
	var errs []error
	for _, u := range slices.Backward(undo) {
		if err := u(); err != nil {
			errs = append(errs, fmt.Errorf("cannot roll back a limit: %w", err))
		}
	}
	return errors.Join(errs...)
}

func number(n int64) string { return strconv.FormatInt(n, 10) }

// orMax formats a limit for cgroup v2, with "max" for zero.
func orMax(n int64) string {
	if n == 0 {
		return "max"
	}
	return number(n)
}

// ioWeight returns the I/O weight. The default is 100.
func ioWeight(l runtime.Limits) int64 {
	if l.IOWeight == 0 {
		return 100
	}
	return l.IOWeight
}
