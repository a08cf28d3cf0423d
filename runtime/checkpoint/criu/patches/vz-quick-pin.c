/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/*
 * Shortens the exchanges between CRIU and the threads that it traces.
 *
 * CRIU and a thread take turns about 30 times per process. The kernel wakes each of them on an idle CPU, which takes
 * far longer than the turn itself, above all in a virtual machine. Both are therefore pinned to one CPU meanwhile.
 *
 * A dump pins a thread only while its process has the parasite. If CRIU is killed then, the agent finds the parasite
 * and does not resume the process. If CRIU is killed in a restore, the processes die.
 */
#include <errno.h>
#include <sched.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "types.h"
#include "common/compiler.h"
#include "log.h"
#include "vz-quick-pin.h"

/* With more than CPU_SETSIZE possible CPUs, sched_getaffinity fails and nothing is pinned. */
struct pin {
	pid_t tid; /* 0: unused */
	cpu_set_t before;
};

static struct pin pins[2]; /* a process's first thread, and another one */
static struct pin own;	   /* CRIU */

static int shared_cpu;
static pid_t pinner;

/*
 * The kernel reports only the CPUs that the thread's cpuset has at present. A thread that had all of them must also get
 * those that the cpuset gains later.
 */
static int put_back(struct pin *p)
{
	pid_t tid = p->tid;
	cpu_set_t cpus;

	p->tid = 0;
	memset(&cpus, 0xff, sizeof(cpus));
	if (!sched_setaffinity(tid, sizeof(cpus), &cpus) && !sched_getaffinity(tid, sizeof(cpus), &cpus) &&
	    CPU_EQUAL(&cpus, &p->before))
		return 0;
	/* EINVAL: the cpuset has lost all of these CPUs meanwhile. */
	if (!sched_setaffinity(tid, sizeof(p->before), &p->before) || errno == ESRCH || errno == EINVAL)
		return 0;
	pr_perror("Can't give thread %d its CPUs back", tid);
	return -1;
}

/* CRIU exits at once after some failures, and the processes then run on. */
static void unpin_all(void)
{
	if (getpid() != pinner)
		return;
	for (struct pin *p = pins; p < pins + ARRAY_SIZE(pins); p++) {
		if (p->tid)
			put_back(p);
	}
}

static bool pin(struct pin *p, pid_t tid)
{
	cpu_set_t one;

	CPU_ZERO(&one);
	CPU_SET(shared_cpu, &one);
	if (sched_getaffinity(tid, sizeof(p->before), &p->before) || !CPU_ISSET(shared_cpu, &p->before) ||
	    CPU_COUNT(&p->before) == 1)
		return false;
	p->tid = tid; /* first, because a signal handler may exit */
	if (sched_setaffinity(tid, sizeof(one), &one))
		p->tid = 0;
	return p->tid;
}

void vz_quick_pin(pid_t tid)
{
	struct pin *p = pins[0].tid ? &pins[1] : &pins[0];

	if (!pinner && !atexit(unpin_all))
		pinner = getpid();
	if (!own.tid)
		shared_cpu = sched_getcpu();
	if (!pinner || p->tid || shared_cpu < 0)
		return;
	if (pin(p, tid) && !own.tid)
		pin(&own, pinner);
}

int vz_quick_unpin(pid_t tid)
{
	int ret = 0;

	for (struct pin *p = pins; p < pins + ARRAY_SIZE(pins); p++) {
		if (p->tid == tid)
			ret = put_back(p);
	}
	if (own.tid && !pins[0].tid && !pins[1].tid)
		put_back(&own); /* a failure only slows CRIU */
	return ret;
}
