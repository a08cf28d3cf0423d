/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
#ifndef VZ_TMPFS_H
#define VZ_TMPFS_H

#include <stdbool.h>

#define VZ_MAX_TMPFS	1000
#define VZ_FSTYPE_RAMFS 100 /* far above the numbers in mnt.proto */

struct mount_info;

/* In a dump. */
bool vz_tmpfs_saves_all(void);
bool vz_tmpfs_saves(struct mount_info *mi);
int vz_tmpfs_dump(struct mount_info *mi);

/* In a restore. */
bool vz_tmpfs_built(void);
int vz_tmpfs_clone_init(int (*fn)(void *), void *arg, int flags);
int vz_tmpfs_mount(struct mount_info *mi, const char *source, const char *type, unsigned long flags);
int vz_tmpfs_mount_part(struct mount_info *mi);

/* The main function of "criu vz-tmpfs UID". */
int vz_tmpfs_builder(const char *uid);

#endif
