/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/* Is included in files-reg.c. */

/*
 * Moves a watched ghost file to the name under which it is opened. The agent has chosen a free one. remap may be NULL.
 * It must run in the mount namespace that has created the ghost, before any process opens it.
 */
int vz_name_ghost(struct file_remap *remap)
{
	char from[PATH_MAX], to[PATH_MAX], *suffix = NULL, *inside;
	struct mount_info *mount;

	if (!remap || remap->is_dir || remap->vz_named)
		return 0;
	for (char *at = remap->rpath; (at = strstr(at, ".cr.")); at++)
		suffix = at;
	mount = lookup_mnt_id(remap->rmnt_id);
	inside = mount ? get_relative_path(remap->rpath, mount->ns_mountpoint) : NULL;
	if (!suffix || !inside) {
		pr_err("Can't find the watched ghost file %s\n", remap->rpath);
		return -1;
	}

	snprintf(from, sizeof(from), "%s/%s", service_mountpoint(mount), inside);
	*suffix = '\0';
	snprintf(to, sizeof(to), "%s/%s", service_mountpoint(mount), inside);
	if (renameat2(AT_FDCWD, from, AT_FDCWD, to, RENAME_NOREPLACE)) {
		pr_perror("Can't rename the watched ghost file %s", from);
		*suffix = '.';
		return -1;
	}
	remap->vz_named = true;
	return 0;
}

/* Reports whether the path of a file leads to its ghost file already, so that it needs no link. */
static bool vz_is_ghost_name(struct reg_file_info *rfi)
{
	struct file_remap *remap = rfi->remap;
	struct stat ghost, found;

	if (!remap->vz_named)
		return false;
	if (fstatat(mntns_get_root_by_mnt_id(remap->rmnt_id), remap->rpath, &ghost, AT_SYMLINK_NOFOLLOW))
		return false;
	if (fstatat(mntns_get_root_by_mnt_id(rfi->rfe->mnt_id), rfi->path, &found, AT_SYMLINK_NOFOLLOW))
		return false;
	return found.st_dev == ghost.st_dev && found.st_ino == ghost.st_ino;
}
