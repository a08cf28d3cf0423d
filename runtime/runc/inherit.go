package runc

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// savedFilter lets the commands of a container inherit its seccomp filter. Compiling the filter is most of the work of
// `runc exec`, and runc has no cache. The filter of the container's first command is therefore saved next to runc's
// record. For later commands runc itself starts under that filter, with a copy of the record that has no profile.
type savedFilter struct {
	file   string // named after the profile, so that it is never used for another
	record fields
	config fields // the part of the record that has the profile
}

// openSavedFilter reads runc's record of a container. The filter need not have been saved yet.
func openSavedFilter(recordFile string) (s savedFilter, err error) {
	b, err := os.ReadFile(recordFile)
	if err == nil {
		err = json.Unmarshal(b, &s.record)
	}
	if err == nil {
		err = json.Unmarshal(s.record["config"], &s.config)
	}
	if err != nil {
		return s, fmt.Errorf("failed to read runc's record: %w", err)
	}
	s.file = filepath.Join(filepath.Dir(recordFile), fmt.Sprintf("seccomp-%x.bpf", sha256.Sum256(s.config["seccomp"])))
	return s, nil
}

// save saves the filter of a process for which runc has compiled it.
func (s savedFilter) save(ctx context.Context, pid, init int) error {
	f, err := readFilter(ctx, pid, init)
	if err != nil {
		return err
	}
	return atomicfile.WriteFileNoSync(s.file, f, 0o600)
}

// load returns the saved filter, and writes the record without the profile to recordFile. A runc that reads this
// record must be started with filter.start.
func (s savedFilter) load(recordFile string, profile *specs.LinuxSeccomp) (filter, error) {
	f, err := os.ReadFile(s.file)
	if err != nil {
		return nil, err
	}
	delete(s.config, "seccomp")
	// runc fails if the filter denies it a session keyring. The command then keeps the empty one of filter.start.
	if err := s.config.set("no_new_keyring", !allows(profile, "keyctl")); err != nil {
		return nil, err
	}
	if err := s.record.set("config", s.config); err != nil {
		return nil, err
	}
	return f, writeRecord(recordFile, s.record)
}

// allows reports whether a profile allows a system call with any arguments.
func allows(profile *specs.LinuxSeccomp, name string) bool {
	return slices.ContainsFunc(profile.Syscalls, func(rule specs.LinuxSyscall) bool {
		return rule.Action == specs.ActAllow && len(rule.Args) == 0 && slices.Contains(rule.Names, name)
	})
}
