/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
#ifndef VZ_SANDBOX_H
#define VZ_SANDBOX_H

#include <sched.h>

/* The kinds of namespaces that a descriptor may hold after their last process has exited, and the ID of all those. */
#define VZ_UNUSED_KINDS (CLONE_NEWIPC | CLONE_NEWNET)
#define VZ_UNUSED_ID	0

struct mount_info;
struct pstree_item;

/* Registers the UTS and IPC namespaces of a process whose IDs were read. */
int vz_sandbox_add(struct pstree_item *item);

/* Creates the UTS and IPC namespaces that init is not in. Init calls it. */
int vz_sandbox_create(void);

/* Moves the calling process to its UTS and IPC namespaces. It must have created its children, but not its threads. */
int vz_sandbox_join(struct pstree_item *item);

/* Returns a descriptor of a new namespace of one of VZ_UNUSED_KINDS, or -1. */
int vz_sandbox_open_unused(unsigned int kind);

/* Sets the loopback interface of the caller's network namespace up. */
int vz_sandbox_start_loopback(void);

/* Mounts sysfs or mqueue from within the network or IPC namespace that it has shown. */
int vz_sandbox_mount(struct mount_info *mi, const char *source, const char *type, unsigned long flags);

#endif
