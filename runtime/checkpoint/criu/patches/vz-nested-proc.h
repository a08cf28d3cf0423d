/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
#ifndef VZ_NESTED_PROC_H
#define VZ_NESTED_PROC_H

struct mount_info;

/* Records which PID namespace a proc file system shows. */
int vz_proc_dump(struct mount_info *mi);

/* Mounts the proc file systems of a nested PID namespace. The init of that namespace calls it. */
int vz_proc_mount_all(unsigned int pid_ns_id);

#endif
