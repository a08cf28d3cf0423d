/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
#ifndef VZ_QUICK_H
#define VZ_QUICK_H

#include <stdbool.h>

#include "images/core.pb-c.h"
#include "vz-quick-compel.h"

struct pstree_item;

/* Reads all limits of a process at once. It returns false if CRIU must ask for each. */
bool vz_quick_read_rlimits(pid_t pid, TaskRlimitsEntry *limits);

/* Attaches to a restored thread without stopping it. It returns false if CRIU must attach in its own way. */
bool vz_quick_seize(struct pstree_item *item, pid_t tid);

/* Asks all restored threads to stop. They then stop concurrently, while CRIU waits for one after the other. */
int vz_quick_interrupt_all(void);

/* Stops all restored threads after their last system call in the restorer. */
int vz_quick_stop_all(void);

#endif
