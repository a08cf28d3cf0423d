/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
#ifndef VZ_QUICK_PIN_H
#define VZ_QUICK_PIN_H

/* The library compel includes this file too, so it cannot use other headers of CRIU. */
#include <sys/types.h>

/* Lets a traced thread and CRIU run on one CPU, if that is possible. At most two threads can be pinned at a time. */
void vz_quick_pin(pid_t tid);

/* Gives the thread its CPUs back. It does nothing for a thread that is not pinned, and returns -1 after a failure. */
int vz_quick_unpin(pid_t tid);

#endif
