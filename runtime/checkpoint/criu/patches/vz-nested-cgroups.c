/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/*
 * Keeps further cgroup namespaces, as for ProtectControlGroups=private and for the containers of Docker.
 *
 * The root of such a namespace is the cgroup of the process that creates it. So a member at that root creates it, and
 * all members join it at the end. Its cgroup mounts are binds of those of init.
 */
#include <sched.h>
#include <stdio.h>
#include <unistd.h>

#include "util.h" /* first, because the others need its types */

#include "common/list.h"
#include "cgroup.h"
#include "fdstore.h"
#include "namespaces.h"
#include "pstree.h"
#include "vz-nested-cgroups.h"

/* Returns the namespace of a process, or NULL if that is the one of init. */
static struct ns_id *own_namespace(struct pstree_item *item)
{
	if (!item->ids || !item->ids->has_cgroup_ns_id || item->ids->cgroup_ns_id == root_item->ids->cgroup_ns_id)
		return NULL;
	return lookup_ns_by_id(item->ids->cgroup_ns_id, &cgroup_ns_desc);
}

/* Finds out whether a process is at the root of its namespace in all hierarchies. */
static int read_is_at_root(pid_t pid, bool *is_at_root)
{
	char line[PATH_MAX];
	int previous;
	FILE *f;

	if (switch_ns(pid, &cgroup_ns_desc, &previous))
		return -1;
	f = fopen_proc(pid, "cgroup");
	*is_at_root = f != NULL;
	while (*is_at_root && fgets(line, sizeof(line), f))
		*is_at_root = !strcmp(strchrnul(line, '/'), "/\n");
	if (f)
		fclose(f);
	return restore_ns(previous, &cgroup_ns_desc);
}

static int choose_creator(struct ns_id *ns)
{
	struct pstree_item *item;

	for_each_pstree_item(item) {
		if (!task_alive(item) || item->ids->cgroup_ns_id != ns->id)
			continue;
		if (read_is_at_root(item->pid->real, &item->creates_cgns))
			return -1;
		if (item->creates_cgns)
			return 0;
	}
	pr_err("No process is at the root of the cgroup namespace of %d\n", ns->ns_pid);
	return -1;
}

int vz_cgns_choose_creators(void)
{
	for (struct ns_id *ns = ns_ids; ns; ns = ns->next) {
		if (ns->nd == &cgroup_ns_desc && ns->type == NS_OTHER && choose_creator(ns))
			return -1;
	}
	return 0;
}

int vz_cgns_add(struct pstree_item *item)
{
	return item->ids->has_cgroup_ns_id ? rst_add_ns_id(item->ids->cgroup_ns_id, item, &cgroup_ns_desc) : 0;
}

int vz_cgns_create(struct pstree_item *item)
{
	struct ns_id *ns = item->creates_cgns ? own_namespace(item) : NULL;
	cleanup_close int fd = -1;
	int previous;

	if (!ns)
		return 0;
	previous = open_proc(PROC_SELF, "ns/cgroup");
	if (previous < 0 || unshare(CLONE_NEWCGROUP)) {
		pr_perror("Can't create a cgroup namespace");
		return -1;
	}
	fd = open_proc(PROC_SELF, "ns/cgroup");
	if (fd < 0 || restore_ns(previous, &cgroup_ns_desc))
		return -1;
	ns->vz_fd_id = fdstore_add(fd);
	return ns->vz_fd_id < 0 ? -1 : 0;
}

int vz_cgns_join(struct pstree_item *item)
{
	struct ns_id *ns = own_namespace(item);
	cleanup_close int fd = -1;

	if (!ns)
		return 0;
	fd = fdstore_get(ns->vz_fd_id);
	return fd < 0 ? -1 : switch_ns_by_fd(fd, &cgroup_ns_desc, NULL);
}
