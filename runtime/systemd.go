package runtime

// pidfdIDVersion is the first systemd version that identifies service processes by their unique pidfd ID. A restored
// process has a new ID, so systemd would ignore its notifications. For example, the watchdog would kill journald three
// minutes after a migration.
const pidfdIDVersion = 257

// SystemdNeedsReexec reports whether a restore must make a systemd of this major version re-execute itself.
func SystemdNeedsReexec(version int) bool { return version >= pidfdIDVersion }
