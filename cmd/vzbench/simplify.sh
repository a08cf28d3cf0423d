#!/bin/sh
# Turns off the sandboxes, mounts and watches of systemd that plain runc cannot checkpoint. It runs in a container's root.
set -e
cp --remove-destination usr/share/zoneinfo/Etc/UTC etc/localtime 2>/dev/null || :
cd etc/systemd
mkdir -p system/service.d journald.conf.d system.conf.d user.conf.d
{
	echo '[Service]'
	printf 'Private%s=no\n' Tmp Devices Network IPC Users Mounts
	printf 'Protect%s=no\n' Hostname System Home Clock ControlGroups KernelTunables KernelModules KernelLogs
	printf '%sPaths=\n' ReadWrite ReadOnly Inaccessible Exec NoExec
	printf '%s\n' ProtectProc=default ProcSubset=all
} >system/service.d/zz-vzbench.conf
printf '%s\n' '[Journal]' Storage=volatile RuntimeMaxUse=16M ReadKMsg=no Audit=no >journald.conf.d/vzbench.conf
printf '%s\n' '[Manager]' DefaultMemoryAccounting=no | tee system.conf.d/vzbench.conf >user.conf.d/vzbench.conf
for unit in dev-hugepages sys-kernel-debug sys-kernel-tracing sys-kernel-config sys-fs-fuse-connections dev-mqueue \
	proc-sys-fs-binfmt_misc tmp run-lock; do
	ln -sf /dev/null "system/$unit.mount"
done
for unit in proc-sys-fs-binfmt_misc.automount console-getty.service container-getty@.service getty@.service \
	systemd-journald-audit.socket systemd-tmpfiles-setup-dev.service; do
	ln -sf /dev/null "system/$unit"
done
