/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/* The part of vz-quick.c that the library compel uses. That library cannot include CRIU's headers. */
#ifndef VZ_QUICK_COMPEL_H
#define VZ_QUICK_COMPEL_H

#include <sys/types.h>

/* Lets a traced thread and CRIU run on one CPU, if that is possible. At most two threads can be pinned at a time. */
void vz_quick_pin(pid_t tid);

/* Gives the thread its CPUs back. It does nothing for a thread that is not pinned, and returns -1 after a failure. */
int vz_quick_unpin(pid_t tid);

/* Is compel_stop_on_syscall for the thread which, or for any thread if that is -1. */
int vz_quick_stop_on_syscall(pid_t which, int tasks, const int sys_nr, const int sys_nr_compat);

#endif
