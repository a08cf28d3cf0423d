/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/*
 * A part of mount-v2.c. A socket can be bound only in the finished tree of mounts, so the mounts of sockets and on
 * sockets are attached last. A failure ends the restore, which releases everything.
 */
#include "sockets.h"

struct vz_late_mount {
	struct mount_info *mount;
	struct stat source, point;
	int directory_id; /* in fdstore, because another mount may cover the directory of the mount point */
	struct list_head list;
};

static LIST_HEAD(vz_late_mounts);

/* Sets mi->vz_late if the mount depends on a socket. */
static int vz_postpone_mount(struct mount_info *mi)
{
	struct vz_late_mount late = { .mount = mi };
	bool is_kernel_view = is_sub_path(mi->ns_mountpoint, "/proc") || is_sub_path(mi->ns_mountpoint, "/sys");
	char directory[PATH_MAX];
	int fd;

	/* For a view, lstat would wait for a FUSE server. */
	if (mi->is_dir || is_kernel_view)
		return 0;
	if (lstat(mi->plain_mountpoint, &late.source))
		late.source.st_mode = 0;
	if (lstat(mi->mountpoint, &late.point))
		late.point.st_mode = 0;
	if (!S_ISSOCK(late.source.st_mode) && !S_ISSOCK(late.point.st_mode) && !mi->parent->vz_late)
		return 0;

	snprintf(directory, sizeof(directory), "%s", mi->mountpoint);
	*strrchr(directory, '/') = '\0';
	fd = open(directory, O_PATH);
	if (fd < 0) {
		pr_perror("Can't open %s", directory);
		return -1;
	}
	late.directory_id = fdstore_add(fd);
	close(fd);
	mi->vz_late = xmalloc(sizeof(late));
	if (late.directory_id < 0 || !mi->vz_late)
		return -1;
	*mi->vz_late = late;
	list_add_tail(&mi->vz_late->list, &vz_late_mounts);
	return 0;
}

static bool vz_is_mounted(const struct stat *file)
{
	struct vz_late_mount *late;

	list_for_each_entry(late, &vz_late_mounts, list) {
		bool is_source = late->source.st_dev == file->st_dev && late->source.st_ino == file->st_ino;
		bool is_point = late->point.st_dev == file->st_dev && late->point.st_ino == file->st_ino;

		if (is_source || is_point)
			return true;
	}
	return false;
}

/* Makes the plain mount of a socket show the file that has its name now. */
static int vz_renew_source(struct mount_info *mi)
{
	if (!S_ISSOCK(mi->vz_late->source.st_mode) || !mi->bind)
		return 0;
	while (mi->bind->vz_late && mi->bind->bind)
		mi->bind = mi->bind->bind;
	if (umount2(mi->plain_mountpoint, MNT_DETACH))
		return -1;
	return do_bind_mount_v2(mi);
}

static int vz_attach(struct mount_info *mi)
{
	const char *name = strrchr(mi->mountpoint, '/') + 1;
	int tree = sys_open_tree(AT_FDCWD, mi->plain_mountpoint, AT_SYMLINK_NOFOLLOW | OPEN_TREE_CLONE);
	int directory = fdstore_get(mi->vz_late->directory_id);
	int ns = fdstore_get(mi->nsid->mnt.nsfd_id);
	int previous;

	if (tree < 0 || directory < 0 || ns < 0)
		return -1;
	if (switch_ns_by_fd(ns, &mnt_ns_desc, &previous) || fchdir(directory))
		return -1;
	if (sys_move_mount(tree, "", AT_FDCWD, name, MOVE_MOUNT_F_EMPTY_PATH))
		return -1;
	if ((mi->flags & MS_UNBINDABLE) && mount(NULL, name, NULL, MS_UNBINDABLE, NULL))
		return -1;

	mi->mnt_fd_id = fdstore_add(tree);
	close(tree);
	close(directory);
	close(ns);
	return mi->mnt_fd_id < 0 ? -1 : restore_ns(previous, &mnt_ns_desc);
}

static int vz_attach_late_mounts(void)
{
	struct vz_late_mount *late;

	if (!list_empty(&vz_late_mounts) && vz_bind_early(vz_is_mounted))
		return -1;
	list_for_each_entry(late, &vz_late_mounts, list) {
		if (vz_renew_source(late->mount) || vz_attach(late->mount)) {
			pr_perror("Can't attach the mount on %s", late->mount->ns_mountpoint);
			return -1;
		}
	}
	return 0;
}
