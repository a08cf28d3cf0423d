/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/* A part of sk-unix.c. A socket whose address no longer leads to its file is saved with the path of that file. */
#include <dirent.h>
#include "mount-v2.h"

static int vz_open_in(int root, const char *path, int flags)
{
	const int in_root = 0x10; /* RESOLVE_IN_ROOT */
	struct open_how how = { .flags = flags | O_NOFOLLOW, .resolve = in_root };
	int fd;

	do
		fd = sys_openat2(root, path, &how, sizeof(how));
	while (fd < 0 && errno == EAGAIN);
	return fd;
}

/* Reports whether an address, which may contain symbolic links, resolves to a path. */
static bool vz_leads_to(int root, char *address, const char *path)
{
	char found[PATH_MAX];
	bool same;
	int fd;

	if (address[0] != '/') {
		snprintf(found, sizeof(found), "%s", path);
		return !cut_path_ending(found, address);
	}
	fd = vz_open_in(root, address, O_PATH);
	same = fd >= 0 && read_fd_link(fd, found, sizeof(found)) >= 0 && !strcmp(found, path);
	close_safe(&fd);
	return same;
}

/* Returns the name of a socket's file in a directory, or NULL. */
static char *vz_find_link(int root, const char *directory, const struct stat *file)
{
	DIR *entries = fdopendir(vz_open_in(root, directory, O_RDONLY | O_DIRECTORY));
	struct dirent *entry;
	char *name = NULL;
	struct stat st;

	if (!entries)
		return NULL;
	while (!name && (entry = readdir(entries))) {
		if (fstatat(dirfd(entries), entry->d_name, &st, AT_SYMLINK_NOFOLLOW))
			continue;
		if (st.st_dev == file->st_dev && st.st_ino == file->st_ino)
			name = xstrdup(entry->d_name);
	}
	closedir(entries);
	return name;
}

/* Returns 1 if it has changed the address, 0 if the address is still right, and -1 on an error. */
static int vz_follow_rename(struct unix_sk_desc *d, UnixSkEntry *ue, const char *path, const struct stat *file)
{
	bool is_gone = d->deleted && !file->st_nlink;
	bool is_in_place = !d->deleted && !strcmp(d->name, path);
	const char *name = strrchr(path, '/');
	char *directory, *address;
	struct ns_id *ns;
	int root;

	if (is_gone || is_in_place || !name || !ue->has_mnt_id)
		return 0;
	ns = lookup_nsid_by_mnt_id(ue->mnt_id);
	if (!ns)
		return 0;
	root = mntns_get_root_fd(ns);
	if (root < 0)
		return -1;
	if (!d->deleted && vz_leads_to(root, d->name, path))
		return 0;

	name++;
	directory = strndup(path, name - path);
	if (!directory)
		return -1;
	if (d->deleted) /* OpenSSH renames with link and unlink */
		name = vz_find_link(root, directory, file);
	if (!name || strlen(name) >= UNIX_PATH_MAX) {
		pr_err("The socket %s was linked to another directory or got too long a name; close it\n", d->name);
		return -1;
	}

	if (strlen(directory) + strlen(name) >= UNIX_PATH_MAX)
		ue->name_dir = directory;
	address = xsprintf("%s%s", ue->name_dir ? "" : directory, name);
	if (!address)
		return -1;
	ue->name.data = (void *)address;
	ue->name.len = strlen(address) + 1;
	d->deleted = false;
	return 1;
}
