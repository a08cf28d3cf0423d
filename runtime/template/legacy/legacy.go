// Package legacy lists the changes that version 1 of the preparation makes to a template with systemd, and removes them
// from a container. The layers of existing containers refer to the inodes of such templates, so a host must still be
// able to build them.
//
// The one rule for callers: never change what Files and Masks return.
package legacy

import "time"

// TemplateTime returns the time of the files that the preparation has created in a template.
func TemplateTime() time.Time { return time.Unix(0, 0) }

// File is a file that version 1 adds.
type File struct {
	Name    string // relative to the root
	Content string
}

// Files returns the added files.
func Files() []File {
	return []File{
		{"etc/systemd/system/service.d/zz-vzcluster.conf", sandbox},
		{"etc/systemd/journald.conf.d/vzcluster.conf", journald},
		{"etc/systemd/system.conf.d/vzcluster.conf", accounting},
		{"etc/systemd/user.conf.d/vzcluster.conf", accounting},
		{"etc/sysctl.d/60-vzcluster.conf", ping},
		{phpDir + "/jit.ini", php},
	}
}

// Group is a list of units that version 1 masks.
type Group struct {
	Always bool // even if they are not installed
	Units  []string
}

// Masks returns the masked units.
func Masks() []Group {
	return []Group{
		{true, []string{
			"dev-hugepages.mount", "dev-mqueue.mount", "sys-kernel-debug.mount", "sys-kernel-tracing.mount",
			"sys-kernel-config.mount", "sys-fs-fuse-connections.mount", "proc-sys-fs-binfmt_misc.automount",
			"proc-sys-fs-binfmt_misc.mount", "tmp.mount", "run-lock.mount",
		}},
		{true, []string{
			"console-getty.service", "container-getty@.service", "getty@.service", "getty@tty1.service",
			"serial-getty@.service", "autovt@.service", "getty-static.service",
		}},
		{false, []string{
			"systemd-udevd.service", "systemd-udevd-control.socket", "systemd-udevd-kernel.socket",
			"systemd-udevd-varlink.socket", "systemd-udev-trigger.service", "systemd-udev-settle.service",
			"systemd-udev-load-credentials.service", "systemd-modules-load.service", "kmod-static-nodes.service",
			"modprobe@.service",
			"systemd-tmpfiles-setup-dev.service", "systemd-tmpfiles-setup-dev-early.service", "systemd-binfmt.service",
			"systemd-remount-fs.service", "systemd-fsck-root.service", "systemd-journald-audit.socket",
			"systemd-pstore.service",
			"systemd-hwdb-update.service", "systemd-random-seed.service", "systemd-rfkill.socket",
			"systemd-machine-id-commit.service",
			"systemd-firstboot.service", "systemd-timesyncd.service", "hwclock.service", "fstrim.timer",
			"e2scrub_all.timer", "e2scrub_reap.service",
		}},
	}
}

const sandbox = `# Written by vzcluster: disables options that prevent live migration. The container itself is the sandbox.
[Service]
PrivateTmp=no
PrivateDevices=no
PrivateNetwork=no
PrivateIPC=no
PrivateUsers=no
PrivateMounts=no
ProtectHostname=no
ProtectSystem=no
ProtectHome=no
ProtectClock=no
ProtectControlGroups=no
ProtectKernelTunables=no
ProtectKernelModules=no
ProtectKernelLogs=no
ProtectProc=default
ProcSubset=all
ReadWritePaths=
ReadOnlyPaths=
InaccessiblePaths=
ExecPaths=
NoExecPaths=
Environment=PHP_INI_SCAN_DIR=/` + phpDir + `:
`

const (
	phpDir = "etc/vzcluster/php"
	php    = `; Written by vzcluster: PHP processes with a JIT buffer cannot be migrated live.
opcache.jit_buffer_size=0
`
)

const journald = `# Written by vzcluster: the journal is kept in memory and migrates with the container.
[Journal]
Storage=volatile
RuntimeMaxUse=16M
ReadKMsg=no
Audit=no
`

const accounting = `# Written by vzcluster: with memory accounting, systemd watches memory.events of every unit. On cgroup v2, CRIU restores
# watches before it enables controllers, when that file does not exist yet.
[Manager]
DefaultMemoryAccounting=no
`

const ping = `# Written by vzcluster: all users may use ping.
net.ipv4.ping_group_range = 0 65535
`
