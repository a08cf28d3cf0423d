/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/*
 * Keeps the proc file systems of nested PID namespaces.
 *
 * Such a file system can be mounted only from inside its namespace, but init creates all mounts before any other task
 * exists. So init mounts its own proc as a stand-in, with all mounts below it, and the nested init exchanges that.
 */
#include <sched.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <unistd.h>

#include "util.h" /* first, because the others need its types */

#include "fdstore.h"
#include "filesystems.h"
#include "linux/mount.h"
#include "mount.h"
#include "mount-v2.h"
#include "namespaces.h"
#include "path.h"
#include "vz-nested-proc.h"

#define ATIME_FLAGS (MS_NOATIME | MS_NODIRATIME | MS_RELATIME | MS_STRICTATIME)
#define MOUNT_FLAGS (MS_RDONLY | MS_NOSUID | MS_NODEV | MS_NOEXEC | MS_NOSYMFOLLOW | ATIME_FLAGS)

#define for_each_below(mi, top) for (mi = mnt_subtree_next(top, top); mi; mi = mnt_subtree_next(mi, top))

static bool has_nested_namespace(void)
{
	for (struct ns_id *ns = ns_ids; ns; ns = ns->next) {
		if (ns->nd == &pid_ns_desc && ns->type == NS_OTHER)
			return true;
	}
	return false;
}

/* Only the entry of process 1 tells the namespace. */
int vz_proc_dump(struct mount_info *mi)
{
	cleanup_close int root = -1;
	struct ns_id *ns = NULL;
	struct stat st;

	if (!has_nested_namespace())
		return 0;
	if (mnt_is_overmounted(mi)) /* the agent refuses a nested one that is covered */
		return 0;
	root = open_mountpoint(mi);
	if (root < 0)
		return MNT_UNREACHABLE;
	if (!fstatat(root, "1/ns/pid", &st, 0))
		ns = lookup_ns_by_kid(st.st_ino, &pid_ns_desc);
	if (!ns) {
		pr_err("%s shows an unknown PID namespace\n", mi->ns_mountpoint);
		return -1;
	}
	for (struct mount_info *other = mntinfo; other && ns->type == NS_OTHER; other = other->next) {
		if (other->s_dev == mi->s_dev)
			other->shown_ns = ns->id;
	}
	return 0;
}

static int create_proc(struct mount_info *mi)
{
	cleanup_free char *options = xstrdup(mi->options);
	cleanup_close int context = cr_fsopen("proc", 0);
	char *key, *rest = options;

	if (!options || context < 0 || cr_fsconfig(context, FSCONFIG_SET_STRING, "source", mi->source, 0))
		return -1;
	while ((key = strsep(&rest, ",")) && *key) {
		char *value = strchr(key, '=');

		if (value)
			*value++ = '\0';
		if (cr_fsconfig(context, value ? FSCONFIG_SET_STRING : FSCONFIG_SET_FLAG, key, value, 0))
			return -1;
	}
	if (cr_fsconfig(context, FSCONFIG_CMD_CREATE, NULL, NULL, 0))
		return -1;
	return cr_fsmount(context, 0, 0);
}

/* Puts the detached mount mi->fd in its place. */
static int attach(struct mount_info *mi)
{
	const char *point = mi->ns_mountpoint;

	if (sys_move_mount(mi->fd, "", AT_FDCWD, point, MOVE_MOUNT_F_EMPTY_PATH))
		return -1;
	if (mi->shown_ns && mount(NULL, point, NULL, MS_REMOUNT | MS_BIND | (mi->flags & MOUNT_FLAGS), NULL))
		return -1;
	if (mi->shown_ns && mount(NULL, point, NULL, MS_PRIVATE, NULL))
		return -1;
	if (mi->shown_ns && mi->shared_id && mount(NULL, point, NULL, MS_SHARED, NULL))
		return -1;
	mi->rmi->new_fd_id = fdstore_add(mi->fd);
	mi->rmi->is_exchanged = true;
	return mi->rmi->new_fd_id < 0 ? -1 : 0;
}

static int clone_mount(int dir, const char *path)
{
	return sys_open_tree(dir, path, AT_EMPTY_PATH | OPEN_TREE_CLONE);
}

/* The task exits after an error, which closes the descriptors. */
static int exchange(struct mount_info *top)
{
	cleanup_close int ns = fdstore_get(top->nsid->mnt.nsfd_id);
	struct mount_info *mi;

	if (ns < 0 || setns(ns, CLONE_NEWNS))
		return -1;
	for_each_below(mi, top) {
		cleanup_close int old = fdstore_get(mi->mnt_fd_id);

		if (mi->s_dev != top->s_dev)
			mi->fd = clone_mount(old, "");
	}

	top->fd = create_proc(top); /* while the stand-in is there, because the kernel demands a visible proc */
	if (top->fd < 0 || umount2(top->ns_mountpoint, MNT_DETACH) || attach(top))
		return -1;
	for_each_below(mi, top) {
		if (mi->s_dev == top->s_dev)
			mi->fd = clone_mount(top->fd, mi->root + 1);
	}
	close_safe(&top->fd);

	for_each_below(mi, top) {
		if (attach(mi)) {
			pr_perror("Can't mount %s again", mi->ns_mountpoint);
			return -1;
		}
		close_safe(&mi->fd);
	}
	return 0;
}

/* Reports whether no mount above one belongs to the same file system. */
static bool is_top(struct mount_info *mi)
{
	for (struct mount_info *above = mi->parent; above; above = above->parent) {
		if (above->s_dev == mi->s_dev)
			return false;
	}
	return true;
}

int vz_proc_mount_all(unsigned int pid_ns_id)
{
	int previous = open_proc(PROC_SELF, "ns/mnt");

	if (previous < 0)
		return -1;
	for (struct mount_info *mi = mntinfo; mi; mi = mi->next) {
		if (mi->shown_ns != pid_ns_id || !is_top(mi))
			continue;
		if (!fsroot_mounted(mi) || exchange(mi)) {
			pr_perror("Can't mount the nested proc on %s", mi->ns_mountpoint);
			return -1;
		}
	}
	return restore_ns(previous, &mnt_ns_desc);
}
