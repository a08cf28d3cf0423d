/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
#ifndef VZ_NESTED_NETWORKS_H
#define VZ_NESTED_NETWORKS_H

#define VZ_FSTYPE_NSFS 101

struct mount_info;

/* These two keep the mount of a network namespace in which a process runs. */
int vz_networks_parse_mount(struct mount_info *mi);
int vz_networks_mount(struct mount_info *mi, const char *source, const char *type, unsigned long flags);

/* Passes each namespace that the agent has asked for with the external resource "network[PID]", under that name. */
int vz_networks_pass(void);

#endif
