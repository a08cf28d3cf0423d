/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/*
 * "criu vz-tmpfs UID" creates a user namespace that UID owns, and fills file systems in it. Builder and script in
 * runtime/checkpoint/keep/tmpfs are the other side. The input is a sequence of passes, each after its length. The
 * output is the list of mounts, once the namespace exists, once the process is confined, and after each pass.
 *
 * The passes may be hostile. Their paths need no checks, because this process has an empty root directory and only the
 * rights of the container's root user.
 */
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <limits.h>
#include <linux/securebits.h>
#include <sched.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include "vz-tmpfs.h"

enum operation {
	END,
	MOUNT,
	UNMOUNT,
	SELECT,
	CONFIGURE,
	CREATE,
	RENAME,
	LINK,
	REMOVE,
	TRUNCATE,
	WRITE,
	ALLOCATE,
	ATTRIBUTES,
	XATTR,
	ADVANCE,
};

#define MAX_NUMBERS    7
#define MAX_DATA       (128 << 10)
#define MAX_KEPT_INODE (1 << 23)
#define ANSWERS_FD     3

/* The current record. Path and data are followed by a zero byte. */
static struct {
	uint32_t operation, numbers, path, data;
} head;
static int64_t number[MAX_NUMBERS];
static char path[PATH_MAX], data[MAX_DATA + 1];
static uint64_t unread; /* bytes of the pass */

static struct mounted {
	uint32_t device, fd;
	int64_t last_inode;
} mounts[VZ_MAX_TMPFS], *selected = mounts;
static uint32_t count;

static long check(long result, const char *call)
{
	if (result >= 0)
		return result;
	dprintf(STDERR_FILENO, "%.*s %.200s: %m\n", (int)strcspn(call, "("), call, path);
	_exit(1);
}

#define MUST(call) check(call, #call)

static void require(bool valid)
{
	if (valid)
		return;
	dprintf(STDERR_FILENO, "the image is damaged\n");
	_exit(1);
}

static void take(void *to, size_t size, size_t limit)
{
	require(size <= limit && size <= unread);
	require(fread(to, 1, size, stdin) == size);
	unread -= size;
}

static void read_record(void)
{
	take(&head, sizeof(head), sizeof(head));
	take(number, head.numbers * sizeof(*number), sizeof(number));
	take(path, head.path, sizeof(path) - 1);
	take(data, head.data, MAX_DATA);
	path[head.path] = 0;
	data[head.data] = 0;
}

static void reply(void)
{
	fwrite(&count, sizeof(count), 1, stdout);
	for (uint32_t i = 0; i < count; i++)
		fwrite(&mounts[i], sizeof(uint32_t), 2, stdout);
	MUST(fflush(stdout));
}

static struct mounted *find(uint32_t device)
{
	uint32_t i = 0;

	while (i < count && mounts[i].device != device)
		i++;
	require(i < count);
	return &mounts[i];
}

/* Applies the options in the record, which zero bytes separate. */
static void configure(int context)
{
	for (char *option = data; option < data + head.data; option += strlen(option) + 1) {
		char *value = strdup(option);
		char *key = strsep(&value, "=");

		require(key);
		check(fsconfig(context, value ? FSCONFIG_SET_STRING : FSCONFIG_SET_FLAG, key, value, 0), key);
		free(key);
	}
}

/* Lets the agent, which holds the device number, create the superblock. It returns whether to retry a miss. */
static bool claim(int context, unsigned int wanted)
{
	uint32_t request[] = { UINT32_MAX, wanted, context };
	char retry = 0;

	MUST(write(STDOUT_FILENO, request, sizeof(request)));
	require(read(ANSWERS_FD, &retry, 1) == 1);
	return retry;
}

static unsigned int minor_of(int fd)
{
	struct stat st;

	MUST(fstat(fd, &st));
	return minor(st.st_dev);
}

static void add_mount(uint32_t device, unsigned int wanted)
{
	int context, fd;

	require(count < VZ_MAX_TMPFS);
	require(!strcmp(path, "tmpfs") || !strcmp(path, "ramfs"));
	for (;;) {
		bool retry = false;

		context = MUST(fsopen(path, 0));
		configure(context);
		if (wanted && !strcmp(path, "tmpfs"))
			retry = claim(context, wanted);
		else
			MUST(fsconfig(context, FSCONFIG_CMD_CREATE, NULL, NULL, 0));
		fd = MUST(fsmount(context, 0, 0));
		close(context);
		if (!retry || minor_of(fd) == wanted)
			break;
		close(fd);
		usleep(5000);
	}
	mounts[count++] = (struct mounted){ .device = device, .fd = fd, .last_inode = 1 };
}

static void remove_mount(struct mounted *m)
{
	MUST(chdir("/"));
	close(m->fd);
	*m = mounts[--count];
}

/* Uses up the inode numbers up to a given one. A tmpfs gives each new file the next number. */
static void advance(int64_t inode)
{
	require(inode <= MAX_KEPT_INODE);
	for (; selected->last_inode < inode; selected->last_inode++)
		close(MUST(open(".", O_TMPFILE | O_WRONLY, 0)));
}

static void create(mode_t mode, dev_t device, int64_t inode)
{
	if (inode > 0)
		advance(inode - 1);
	selected->last_inode++;
	if (S_ISDIR(mode))
		MUST(mkdir(path, 0700));
	else if (S_ISLNK(mode))
		MUST(symlink(data, path));
	else
		MUST(mknod(path, mode & S_IFMT, device));
}

static void change_contents(void)
{
	int fd = MUST(open(path, O_WRONLY | O_NONBLOCK));

	if (head.operation == ALLOCATE)
		MUST(fallocate(fd, number[0], number[1], number[2]));
	for (size_t done = 0; done < head.data;)
		done += MUST(pwrite(fd, data + done, head.data - done, number[0] + done));
	close(fd);
}

static void set_attributes(void)
{
	struct timespec times[] = { { number[3], number[4] }, { number[5], number[6] } };
	ssize_t size = MUST(llistxattr(path, data, MAX_DATA));

	for (char *name = data; name < data + size; name += strlen(name) + 1)
		lremovexattr(path, name); /* the labels of the host's security module stay */
	MUST(lchown(path, number[0], number[1]));
	if (!S_ISLNK(number[2]))
		MUST(chmod(path, number[2] & ~S_IFMT));
	MUST(utimensat(AT_FDCWD, path, times, AT_SYMLINK_NOFOLLOW));
}

static void set_xattr(void)
{
	size_t name = strlen(data) + 1;

	require(name <= head.data);
	MUST(lsetxattr(path, data, data + name, head.data - name, 0));
}

static void execute(void)
{
	int context;

	switch (head.operation) {
	case MOUNT:
		add_mount(number[0], number[1]);
		break;
	case UNMOUNT:
		remove_mount(find(number[0]));
		break;
	case SELECT:
		selected = find(number[0]);
		MUST(fchdir(selected->fd));
		break;
	case CONFIGURE:
		context = MUST(fspick(find(number[0])->fd, "", FSPICK_EMPTY_PATH));
		configure(context);
		MUST(fsconfig(context, FSCONFIG_CMD_RECONFIGURE, NULL, NULL, 0));
		close(context);
		break;
	case CREATE:
		create(number[0], number[1], number[2]);
		break;
	case RENAME:
		MUST(rename(path, data));
		break;
	case LINK:
		MUST(link(path, data));
		break;
	case REMOVE:
		MUST(remove(path));
		break;
	case TRUNCATE:
		MUST(truncate(path, number[0]));
		break;
	case WRITE:
	case ALLOCATE:
		change_contents();
		break;
	case ATTRIBUTES:
		set_attributes();
		break;
	case XATTR:
		set_xattr();
		break;
	case ADVANCE:
		advance(number[0]);
		break;
	default:
		require(false);
	}
}

static int pivot_here(void)
{
	return syscall(SYS_pivot_root, ".", ".");
}

/* Also drops the copies of the host's mounts, which would keep the disks of other containers busy. */
static void confine(void)
{
	MUST(setgroups(0, NULL));
	MUST(setresgid(0, 0, 0));
	MUST(setresuid(0, 0, 0));
	MUST(prctl(PR_SET_DUMPABLE, 0));
	MUST(mount("none", "/proc", "tmpfs", MS_RDONLY, NULL));
	MUST(chdir("/proc"));
	MUST(pivot_here());
	MUST(umount2(".", MNT_DETACH));
	MUST(chdir("/"));
}

int vz_tmpfs_builder(const char *uid)
{
	MUST(prctl(PR_SET_NAME, "vz-tmpfs"));
	MUST(prctl(PR_SET_SECUREBITS, SECBIT_NO_SETUID_FIXUP));
	MUST(seteuid(strtoul(uid, NULL, 10)));
	MUST(unshare(CLONE_NEWUSER | CLONE_NEWNS));
	reply();
	require(getchar() == 0); /* the agent has mapped the ids */
	confine();
	reply();

	while (fread(&unread, sizeof(unread), 1, stdin) == 1) {
		for (read_record(); head.operation != END; read_record())
			execute();
		require(unread == 0);
		reply();
	}
	return 0;
}
