/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/*
 * The agent saves and restores the files of each tmpfs and ramfs (runtime/checkpoint/keep/tmpfs). It passes these
 * external resources, in which FD is a descriptor of the agent:
 *
 *   dump      tmpfs              the agent saves all such file systems
 *             tmpfs[DEVICE]      it has opened this one itself
 *   restore   tmpfs-userns:FD    the user namespace for the processes, which owns the new file systems
 *             tmpfs[DEVICE]:FD   a detached mount with the files
 */
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "types.h"
#include "common/list.h"
#include "common/err.h"
#include "action-scripts.h"
#include "clone-noasan.h"
#include "external.h"
#include "fdstore.h"
#include "log.h"
#include "mount.h"
#include "mount-v2.h"
#include "servicefd.h"
#include "util.h"
#include "vz-tmpfs.h"

#define MOUNT_FLAGS                                                                                                 \
	(MS_RDONLY | MS_NOSUID | MS_NODEV | MS_NOEXEC | MS_NOATIME | MS_NODIRATIME | MS_RELATIME | MS_STRICTATIME | \
	 MS_NOSYMFOLLOW)

static struct built {
	unsigned int device;
	int stored;  /* its ID in the fdstore */
	char *whole; /* where it is attached, if the container mounts only parts of it */
} built[VZ_MAX_TMPFS];
static int count;

bool vz_tmpfs_saves_all(void)
{
	return external_lookup_id("tmpfs");
}

bool vz_tmpfs_saves(struct mount_info *mi)
{
	char key[32];

	snprintf(key, sizeof(key), "tmpfs[%u]", mi->s_dev);
	return external_lookup_id(key);
}

/* Passes a file system that other mounts cover to the agent, and waits until it is saved. */
int vz_tmpfs_dump(struct mount_info *mi)
{
	int root, ret;

	if (vz_tmpfs_saves(mi))
		return 0;
	root = open_mountpoint(mi);
	if (root < 0)
		return MNT_UNREACHABLE;
	ret = send_criu_rpc_script(ACT_MAX, "tmpfs", get_service_fd(RPC_SK_OFF), root);
	close(root);
	return ret;
}

bool vz_tmpfs_built(void)
{
	return !IS_ERR_OR_NULL(external_lookup_by_key("tmpfs-userns"));
}

static int take_from_agent(int number)
{
	int agent = syscall(SYS_pidfd_open, getppid(), 0);
	int fd = syscall(SYS_pidfd_getfd, agent, number, 0);

	if (fd < 0)
		pr_perror("Can't get descriptor %d of the agent", number);
	close_safe(&agent);
	return fd;
}

static int store_mount(struct external *ext, void *unused)
{
	struct built *b = &built[count];
	int fd;

	if (count == VZ_MAX_TMPFS || sscanf(ext->id, "tmpfs[%u]:%d", &b->device, &fd) != 2)
		return -1;
	fd = take_from_agent(fd);
	if (fd < 0)
		return -1;
	b->stored = fdstore_add(fd);
	close(fd);
	count++;
	return b->stored < 0;
}

struct init {
	int (*fn)(void *);
	void *arg;
	int flags, userns, pid, error;
	sigset_t signals;
};

static int run_init(void *arg)
{
	struct init *init = arg;

	sigprocmask(SIG_SETMASK, &init->signals, NULL);
	return init->fn(init->arg);
}

static int enter_and_clone(void *arg)
{
	struct init *init = arg;

	if (!setns(init->userns, CLONE_NEWUSER) && !close(init->userns))
		init->pid = clone3_with_pid_noasan(run_init, init, init->flags | CLONE_PARENT, 0, 1);
	init->error = errno;
	return 0;
}

/*
 * Creates init in the agent's user namespace. No process can leave such a namespace, so a child
 * enters it and creates init as its sibling. That child shares our memory, which may hold many staged pages.
 */
int vz_tmpfs_clone_init(int (*fn)(void *), void *arg, int flags)
{
	struct init init = { .fn = fn, .arg = arg, .flags = flags & ~CLONE_NEWUSER, .pid = -1 };
	sigset_t blocked;
	int child;

	if (external_for_each_type("tmpfs", store_mount, NULL))
		return -1;
	init.userns = take_from_agent(atoi(external_lookup_by_key("tmpfs-userns")));
	if (init.userns < 0)
		return -1;

	sigemptyset(&blocked);
	sigaddset(&blocked, SIGCHLD); /* its handler takes any exit for a failure */
	sigprocmask(SIG_BLOCK, &blocked, &init.signals);
	child = clone_noasan(enter_and_clone, CLONE_VM | CLONE_VFORK | SIGCHLD, &init);
	if (child < 0)
		init.error = errno;
	else
		waitpid(child, NULL, 0);
	sigprocmask(SIG_SETMASK, &init.signals, NULL);

	close(init.userns);
	errno = init.error;
	return init.pid;
}

static struct built *find(struct mount_info *mi)
{
	for (int i = 0; i < count; i++) {
		if (built[i].device == mi->s_dev)
			return &built[i];
	}
	pr_err("The checkpoint lacks the files of %s\n", mi->ns_mountpoint);
	return NULL;
}

static int attach(struct built *b, const char *at)
{
	int fd = fdstore_get(b->stored);
	int ret = sys_move_mount(fd, "", AT_FDCWD, at, MOVE_MOUNT_F_EMPTY_PATH);

	if (ret)
		pr_perror("Can't attach a tmpfs to %s", at);
	close_safe(&fd);
	return ret;
}

static int set_flags(struct mount_info *mi, unsigned long flags)
{
	return mount(NULL, service_mountpoint(mi), NULL, MS_REMOUNT | MS_BIND | (flags & MOUNT_FLAGS), NULL);
}

int vz_tmpfs_mount(struct mount_info *mi, const char *source, const char *type, unsigned long flags)
{
	struct built *b;

	if (!vz_tmpfs_built())
		return do_simple_mount(mi, source, type, flags);
	b = find(mi);
	if (!b || attach(b, service_mountpoint(mi)))
		return -1;
	return set_flags(mi, flags);
}

/* Binds a part of a file system whose root is not mounted. The root stays in CRIU's own directory. */
int vz_tmpfs_mount_part(struct mount_info *mi)
{
	cleanup_free char *part = NULL;
	struct built *b = find(mi);

	if (!b)
		return -1;
	if (!b->whole) {
		b->whole = xsprintf("%s/tmpfs-%u", mnt_roots, b->device);
		if (!b->whole || mkdir(b->whole, 0700) || attach(b, b->whole))
			goto failed;
	}
	part = xsprintf("%s%s", b->whole, mi->root);
	if (part && !mount(part, service_mountpoint(mi), NULL, MS_BIND, NULL) && !set_flags(mi, mi->flags))
		return 0;
failed:
	pr_perror("Can't mount a part of a tmpfs on %s", mi->ns_mountpoint);
	return -1;
}
