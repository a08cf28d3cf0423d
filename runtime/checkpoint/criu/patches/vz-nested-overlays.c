/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/*
 * Restores the overlays that a container has mounted itself.
 *
 * The agent describes each with the external resource "overlay[DEVICE]:STORE:UPPER". STORE is the ID of the mount of
 * init that has all layers, and UPPER is the absolute path of the upper layer.
 *
 * The kernel keeps the paths of the layers as text, and the next dump reads them, so they must be passed unchanged.
 * They come from the container. Init therefore resolves them, with the container's rights, in a chroot that has
 * nothing but the store at its old path.
 */
#include <stdio.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "util.h" /* first, because the others need its types */

#include "common/err.h"
#include "common/list.h"
#include "external.h"
#include "filesystems.h"
#include "fs-magic.h"
#include "linux/mount.h"
#include "mount.h"
#include "mount-v2.h"
#include "vz-nested-overlays.h"

#include "images/mnt.pb-c.h"

static struct mount_info *find_store(struct mount_info *overlay, const char **upper)
{
	char key[32], *value;
	int id, used = 0;

	snprintf(key, sizeof(key), "overlay[%u]", overlay->s_dev);
	value = external_lookup_by_key(key);
	if (IS_ERR_OR_NULL(value) || sscanf(value, "%d:%n", &id, &used) != 1 || !used)
		return NULL;
	*upper = value + used;
	return lookup_mnt_id(id);
}

bool vz_overlay_can_mount(struct mount_info *mi)
{
	struct mount_info *store;
	const char *upper;

	if (mi->fstype->code != FSTYPE__OVERLAYFS || mi->bind)
		return true;
	store = find_store(mi, &upper);
	return !store || store->mounted;
}

/* Returns a copy of the value of an option such as "workdir=", or NULL. */
static char *copy_option(struct mount_info *mi, const char *key)
{
	char *at = strstr(mi->options, key);

	if (!at)
		return NULL;
	at += strlen(key);
	return strndup(at, strcspn(at, ","));
}

/* In a trial restore the store is an overlay itself, and so cannot hold an upper layer. */
static bool is_trial(void)
{
	struct statfs fs;

	return !statfs(".", &fs) && fs.f_type == OVERLAYFS_SUPER_MAGIC;
}

/* The upper layer becomes the first lower one. The files that are open for writing are empty stubs in it. */
static int mount_for_trial(struct mount_info *mi, const char *upper, unsigned long flags)
{
	cleanup_free char *lower = copy_option(mi, "lowerdir=");
	cleanup_free char *options = NULL;
	struct stat st;

	if (!lower || mkdir("/.t", 0700) || mount("tmpfs", "/.t", "tmpfs", 0, "size=1g"))
		return -1;
	if (mkdir("/.t/upper", 0755) || mkdir("/.t/work", 0700) || symlink(upper, "/.t/old"))
		return -1;
	if (stat(upper, &st) || chmod("/.t/upper", st.st_mode))
		return -1;
	options = xsprintf("lowerdir=/.t/old:%s,upperdir=/.t/upper,workdir=/.t/work,userxattr", lower);
	return options ? mount("overlay", "/.merged", "overlay", flags, options) : -1;
}

/* The option "volatile" leaves a mark that forbids a second mount. The agent has synced the store since. */
static void remove_volatile_mark(struct mount_info *mi)
{
	cleanup_free char *work = copy_option(mi, "workdir=");
	cleanup_close int dir = work ? open(work, O_PATH | O_DIRECTORY) : -1;

	unlinkat(dir, "work/incompat/volatile/dirty", 0);
	unlinkat(dir, "work/incompat/volatile", AT_REMOVEDIR);
}

/* Runs in the chroot, and mounts on /.merged. */
static int mount_layers(struct mount_info *mi, const char *source, const char *upper, unsigned long flags)
{
	/* Container engines shorten long options with paths that are relative to this directory. */
	if (chdir(upper) || chdir("../..") || mkdir("/.merged", 0700))
		return -1;
	if (is_trial())
		return mount_for_trial(mi, upper, flags);
	remove_volatile_mark(mi);
	return mount(source, "/.merged", "overlay", flags, mi->options);
}

int vz_overlay_mount(struct mount_info *mi, const char *source, const char *type, unsigned long flags)
{
	cleanup_close int root = open("/", O_PATH);
	cleanup_close int cwd = open(".", O_PATH);
	char jail[PATH_MAX], path[2 * PATH_MAX];
	struct mount_info *store;
	const char *upper;
	int ret;

	store = find_store(mi, &upper);
	if (!store || !store->mounted) {
		pr_err("Can't find the layers of %s\n", mi->ns_mountpoint);
		return -1;
	}
	snprintf(jail, sizeof(jail), "%s/overlay-%d", mnt_roots, mi->mnt_id);
	snprintf(path, sizeof(path), "%s/%s", jail, store->ns_mountpoint);
	if (mkdirpat(AT_FDCWD, path, 0700) || mount(service_mountpoint(store), path, NULL, MS_BIND, NULL))
		return -1;

	if (root < 0 || cwd < 0 || chroot(jail))
		return -1;
	ret = chdir("/") ?: mount_layers(mi, source, upper, flags);
	if (ret)
		pr_perror("Can't mount the overlay of %s", mi->ns_mountpoint);
	if (fchdir(root) || chroot(".") || fchdir(cwd) || ret)
		return -1;

	snprintf(path, sizeof(path), "%s/.merged", jail);
	return mount(path, service_mountpoint(mi), NULL, MS_MOVE, NULL);
}
