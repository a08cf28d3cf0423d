/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/*
 * Shortens the exchanges between CRIU and the threads that it traces.
 *
 * CRIU and a thread take turns about 30 times per process. The kernel wakes each of them on an idle CPU, which takes
 * far longer than the turn itself, above all in a virtual machine. Both are therefore pinned to one CPU meanwhile.
 *
 * A dump pins a thread only while its process has the parasite. If CRIU is killed then, the agent finds the parasite and
 * does not resume the process. If CRIU is killed in a restore, the processes die.
 */
#include <errno.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <compel/infect.h>
#include <compel/ptrace.h>

#include "types.h"
#include "log.h"
#include "pstree.h"
#include "rst_info.h"
#include "vz-quick.h"

/* With more than CPU_SETSIZE possible CPUs, sched_getaffinity fails and nothing is pinned. */
static struct pin {
	pid_t tid; /* 0: unused */
	cpu_set_t before;
} pins[2], own; /* a process's first thread, and another one */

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
	for (struct pin *p = pins; getpid() == pinner && p < pins + ARRAY_SIZE(pins); p++)
		if (p->tid)
			put_back(p);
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
	if (pinner && !p->tid && shared_cpu >= 0 && pin(p, tid) && !own.tid)
		pin(&own, pinner);
}

int vz_quick_unpin(pid_t tid)
{
	int ret = 0;

	for (struct pin *p = pins; p < pins + ARRAY_SIZE(pins); p++)
		if (p->tid == tid)
			ret = put_back(p);
	if (own.tid && !pins[0].tid && !pins[1].tid)
		put_back(&own); /* a failure only slows CRIU */
	return ret;
}

/* A host whose root lacks CAP_SYS_RESOURCE needs two changes of credentials for each call of prlimit. */
bool vz_quick_read_rlimits(pid_t pid, TaskRlimitsEntry *limits)
{
	const size_t name_width = 26;
	char path[32], line[128], values[2][24];
	size_t n = 0;
	FILE *f;

	snprintf(path, sizeof(path), "/proc/%d/limits", pid);
	if (!(f = fopen(path, "re")))
		return false;
	/* After the heading, line N describes resource N. */
	for (bool ok = fgets(line, sizeof(line), f); ok && n < limits->n_rlimits && fgets(line, sizeof(line), f); n++) {
		uint64_t *into[] = { &limits->rlimits[n]->cur, &limits->rlimits[n]->max };

		if (strlen(line) < name_width || sscanf(line + name_width, "%23s %23s", values[0], values[1]) != 2)
			break;
		for (int i = 0; i < 2; i++)
			*into[i] = strcmp(values[i], "unlimited") ? strtoull(values[i], NULL, 10) : RLIM_INFINITY;
	}
	fclose(f);
	return n == limits->n_rlimits;
}

bool vz_quick_seize(struct pstree_item *item, pid_t tid)
{
#ifdef __x86_64__ /* arm64 restores pointer authentication keys at this point, which needs a stopped thread */
	/* The library exitkill adds PTRACE_O_EXITKILL only to PTRACE_SETOPTIONS. */
	long options = PTRACE_O_EXITKILL | PTRACE_O_TRACESYSGOOD | (rsti(item)->has_seccomp ? PTRACE_O_SUSPEND_SECCOMP : 0);

	return !ptrace(PTRACE_SEIZE, tid, 0, options);
#else
	return false;
#endif
}

int vz_quick_interrupt_all(void)
{
	struct pstree_item *item;

	for_each_pstree_item(item) {
		for (int i = 0; task_alive(item) && i < item->nr_threads; i++) {
			if (ptrace(PTRACE_INTERRUPT, item->threads[i].real, 0, 0)) {
				pr_perror("Can't interrupt the %d task", item->threads[i].real);
				return -1;
			}
		}
	}
	return 0;
}

static int stop(pid_t tid)
{
	int ret;

	vz_quick_pin(tid);
	ret = vz_quick_stop_on_syscall(tid, 1, __NR(rt_sigreturn, 0), __NR(rt_sigreturn, 1));
	return vz_quick_unpin(tid) ?: ret;
}

/* The first thread of a process comes last, because it waits for the others. */
int vz_quick_stop_all(void)
{
	struct pstree_item *item;

	for_each_pstree_item(item) {
		if (!task_alive(item))
			continue;
		for (int i = 0; i < item->nr_threads; i++)
			if (item->threads[i].real != item->pid->real && stop(item->threads[i].real))
				return -1;
		if (stop(item->pid->real))
			return -1;
	}
	return 0;
}
