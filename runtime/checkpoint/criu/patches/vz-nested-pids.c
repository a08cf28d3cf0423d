/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/*
 * Keeps one more level of PID namespaces, as for PrivatePIDs and for the containers of Docker.
 *
 * The outer ID of a task is the one that init sees. It is the key of images, sessions and groups. The inner ID is only
 * an attribute, and is 0 for a task that is not nested. It matters where a nested task passes an ID to the kernel.
 */
#include <sched.h>
#include <stdio.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "util.h" /* first, because the others need its types */

#include "namespaces.h"
#include "pstree.h"
#include "rst_info.h"
#include "sched.h"
#include "vz-nested-pids.h"
#include "vz-nested-proc.h"

#define MAX_LEVELS 34

/* The IDs of a task in each namespace, from that of the proc file system inwards. */
struct levels {
	int count;
	pid_t pid[MAX_LEVELS], pgid[MAX_LEVELS], sid[MAX_LEVELS];
};

static int read_numbers(const char *text, pid_t *to)
{
	int n = 0, used;

	while (n < MAX_LEVELS && sscanf(text, "%d%n", &to[n], &used) == 1) {
		text += used;
		n++;
	}
	return n;
}

static int read_levels(pid_t pid, struct levels *l)
{
	FILE *f = fopen_proc(pid, "status");
	char line[512];

	if (!f)
		return -1;
	memset(l, 0, sizeof(*l));
	while (fgets(line, sizeof(line), f)) {
		if (!strncmp(line, "NSpid:", 6))
			l->count = read_numbers(line + 6, l->pid);
		if (!strncmp(line, "NSpgid:", 7))
			read_numbers(line + 7, l->pgid);
		if (!strncmp(line, "NSsid:", 6))
			read_numbers(line + 6, l->sid);
	}
	fclose(f);
	return l->count ? 0 : -1;
}

/* Is read_levels for CRIU's own /proc during a dump. It returns the index of the outer IDs, or -1. */
static int read_real(pid_t real, struct levels *l)
{
	static int outer = -1;

	if (outer < 0 && !read_levels(root_item->pid->real, l))
		outer = l->count - 1;
	return read_levels(real, l) ? -1 : outer;
}

static int take_ids(struct pstree_item *item, struct levels *l, int outer)
{
	if (l->count == outer + 1)
		return 0;
	if (l->count != outer + 2) {
		pr_err("Process %d is in more than one nested PID namespace\n", item->pid->real);
		return -1;
	}
	item->pid->ns[0].virt = l->pid[outer];
	item->sid = l->sid[outer];
	item->pgid = l->pgid[outer];
	item->pid->inner = l->pid[outer + 1];
	item->inner_sid = l->sid[outer + 1];
	item->inner_pgid = l->pgid[outer + 1];
	return 0;
}

int vz_pids_read_task(struct pstree_item *item)
{
	struct levels l;
	int outer;

	if (!item->ids || item->ids->pid_ns_id == root_item->ids->pid_ns_id)
		return 0;
	outer = read_real(item->pid->real, &l);
	return outer < 0 ? -1 : take_ids(item, &l, outer);
}

int vz_pids_read_thread(struct pid *thread)
{
	struct levels l;
	int outer = read_real(thread->real, &l);

	if (outer < 0)
		return -1;
	thread->ns[0].virt = l.pid[outer];
	thread->inner = l.pid[outer + 1];
	return 0;
}

/* The caller has switched to the /proc of init. */
int vz_pids_read_zombie(struct pstree_item *item)
{
	struct levels l;

	if (!(root_ns_mask & CLONE_NEWPID))
		return 0;
	if (read_levels(vpid(item), &l) || take_ids(item, &l, 0))
		return -1;
	if (item->pid->inner && !item->parent->pid->inner) {
		pr_err("The zombie %d has a parent outside of its PID namespace\n", vpid(item));
		return -1;
	}
	return 0;
}

pid_t vz_pids_outer_of(pid_t real)
{
	struct levels l;
	int outer = read_real(real, &l);

	return outer < 0 ? -1 : l.pid[outer];
}

pid_t vz_pids_outer_in(pid_t viewer, pid_t seen)
{
	struct pstree_item *from = seen > 0 ? pstree_item_by_real(viewer) : NULL;
	struct pstree_item *item;

	if (!from || !from->pid->inner)
		return seen;
	for_each_pstree_item(item) {
		struct levels l;
		int outer;

		if (!task_alive(item) || item->ids->pid_ns_id != from->ids->pid_ns_id)
			continue;
		outer = read_real(item->pid->real, &l);
		if (outer < 0)
			continue;
		if (l.pid[outer + 1] == seen)
			return l.pid[outer];
		if (l.sid[outer + 1] == seen)
			return l.sid[outer];
		if (l.pgid[outer + 1] == seen)
			return l.pgid[outer];
	}
	return 0;
}

pid_t vz_pids_seen(pid_t outer)
{
	struct pid *pid;

	if (!current || !current->pid->inner || outer <= 0)
		return outer;
	pid = pstree_pid_by_virt(outer);
	return pid ? pid->inner : 0;
}

pid_t vz_pids_own_session(void)
{
	struct levels l;

	if (!current->pid->inner)
		return getsid(0);
	return read_levels(PROC_SELF, &l) ? -1 : l.sid[0];
}

pid_t vz_pids_own_group(void)
{
	struct levels l;

	if (!current->pid->inner)
		return getpgrp();
	return read_levels(PROC_SELF, &l) ? -1 : l.pgid[0];
}

static bool is_used(pid_t inner)
{
	struct pstree_item *item;

	for_each_pstree_item(item) {
		if (item->pid->inner == inner || item->inner_sid == inner || item->inner_pgid == inner)
			return true;
		for (int i = 0; item->threads && i < item->nr_threads; i++) {
			if (item->threads[i].inner == inner)
				return true;
		}
	}
	return false;
}

pid_t vz_pids_unused(void)
{
	static pid_t last = INIT_PID;

	do {
		last++;
	} while (is_used(last));
	return last;
}

static struct pstree_item *init_of(struct pstree_item *item)
{
	struct pstree_item *init;

	if (!item->ids)
		return NULL;
	for_each_pstree_item(init) {
		if (init->pid->inner == INIT_PID && init->ids && init->ids->pid_ns_id == item->ids->pid_ns_id)
			return init;
	}
	return NULL;
}

bool vz_pids_joins(struct pstree_item *item)
{
	return item->pid->inner > INIT_PID && !item->parent->pid->inner;
}

struct pstree_item *vz_pids_reaper(struct pstree_item *item)
{
	for (; item && !rsti(item)->reaper; item = item->parent) {
		if (vz_pids_joins(item)) /* orphans stay in their namespace */
			return init_of(item);
	}
	return item;
}

/* Makes the namespace of a task that of the caller's next children. */
static int visit_namespace(struct pstree_item *item, int *previous)
{
	struct pstree_item *init = init_of(item);

	if (!init) {
		pr_err("The PID namespace of %d has no init\n", vpid(item));
		return -1;
	}
	unlock_last_pid();
	futex_wait_until(&rsti(init)->born, 1);
	lock_last_pid();
	return switch_ns(vpid(init), &pid_ns_desc, previous);
}

pid_t vz_pids_clone(int (*fn)(void *), void *arg, int flags, struct pstree_item *item)
{
	pid_t ids[] = { item->pid->inner, vpid(item) };
	struct _clone_args args = {
		.flags = flags | (item->pid->inner == INIT_PID ? CLONE_NEWPID : 0),
		.exit_signal = SIGCHLD,
		.set_tid = ptr_to_u64(ids),
		.set_tid_size = ARRAY_SIZE(ids),
	};
	int previous = -1;
	pid_t pid;

	if (vz_pids_joins(item) && visit_namespace(item, &previous))
		return -1;
	pid = syscall(__NR_clone3, &args, sizeof(args));
	if (pid == 0) {
		if (!(flags & CLONE_FILES))
			close_safe(&previous);
		exit(fn(arg));
	}
	if (previous >= 0 && restore_ns(previous, &pid_ns_desc))
		return -1;
	return pid;
}

int vz_pids_born(struct pstree_item *item)
{
	/* The cached /proc/self is recognized by getpid(), which may equal that of an ancestor. */
	if (item->pid->inner)
		close_pid_proc();
	if (item->pid->inner != INIT_PID)
		return 0;
	if (!item->ids || vz_proc_mount_all(item->ids->pid_ns_id))
		return -1;
	futex_set_and_wake(&rsti(item)->born, 1);
	return 0;
}
