// Package vm runs a lab of QEMU virtual machines. Each host has its own kernel, root disk, clocks and systemd, and uses
// only cgroup v2. The package owns the machines' disks, LAN and processes, and forwards their agents' sockets.
//
// The one rule for callers: a lab lasts only as long as the process that created it, however that process exits. Only
// the cached disk image remains.
package vm
