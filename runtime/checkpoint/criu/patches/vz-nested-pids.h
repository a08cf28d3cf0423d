/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
#ifndef VZ_NESTED_PIDS_H
#define VZ_NESTED_PIDS_H

#include <stdbool.h>
#include <sys/types.h>

struct pid;
struct pstree_item;

/* These three replace the IDs that a nested task has reported by its outer ones, and record the inner ones. */
int vz_pids_read_task(struct pstree_item *item);
int vz_pids_read_thread(struct pid *thread);
int vz_pids_read_zombie(struct pstree_item *item);

/* Returns the outer ID of a task that CRIU knows as real, or -1. */
pid_t vz_pids_outer_of(pid_t real);

/* Returns the outer ID of a process, a session or a group whose ID the process viewer has reported, or 0. */
pid_t vz_pids_outer_in(pid_t viewer, pid_t seen);

/* Returns the ID by which the restoring process knows a task, a session or a group, or 0 if it cannot see that. */
pid_t vz_pids_seen(pid_t outer);

/* These two are getsid(0) and getpgrp() with outer IDs. */
pid_t vz_pids_own_session(void);
pid_t vz_pids_own_group(void);

/* Returns an inner ID for a helper, which no nested namespace uses. */
pid_t vz_pids_unused(void);

/* Returns the task that adopts the orphans of a nested task, or NULL. */
struct pstree_item *vz_pids_reaper(struct pstree_item *item);

/* Reports whether a task enters an existing nested namespace from outside, as for "docker exec". */
bool vz_pids_joins(struct pstree_item *item);

/* Forks a nested task with both of its IDs. The caller holds the lock of the last PID. */
pid_t vz_pids_clone(int (*fn)(void *), void *arg, int flags, struct pstree_item *item);

/* Each new task calls this before it opens a file or forks. */
int vz_pids_born(struct pstree_item *item);

#endif
