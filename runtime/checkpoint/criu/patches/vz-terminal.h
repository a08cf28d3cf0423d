/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/* The end of criu/tty.c. */
#include "fs-magic.h"
#include "mount-v2.h"

/*
 * Makes a descriptor of /dev/tty look like one of the pseudo-terminal behind it. Only a process with that controlling
 * terminal could open /dev/tty again, and the holders of the descriptor need not have one.
 */
int vz_terminal_name(int lfd, struct fd_parms *p, struct fd_link *link)
{
	struct open_how how = { .flags = O_PATH | O_DIRECTORY, .resolve = RESOLVE_IN_ROOT };
	int root, pts, index = 0, ret = -1;
	unsigned int device;
	struct statfs fs;
	char name[16];
	bool hung;

	if (p->stat.st_rdev != makedev(TTYAUX_MAJOR, 0))
		return 0;
	hung = ioctl(lfd, TIOCGDEV, &device) < 0;
	if (!hung && major(device) != UNIX98_PTY_SLAVE_MAJOR) {
		pr_err("/dev/tty of process %d is not a pseudo-terminal\n", p->pid);
		return -1;
	}
	root = open_proc(root_item->pid->real, "root");
	if (root < 0)
		return -1;
	pts = sys_openat2(root, "/dev/pts", &how, sizeof(how));
	close(root);
	if (pts < 0 || fstatfs(pts, &fs) || fs.f_type != DEVPTS_SUPER_MAGIC || get_fd_mntid(pts, &p->mnt_id))
		goto out;

	if (hung) {
		/* It no longer tells its number. Any number without a master is restored as hung up. */
		do
			snprintf(name, sizeof(name), "%d", index++);
		while (!faccessat(pts, name, F_OK, 0));
		ret = fstat(pts, &p->stat);
		p->stat.st_mode = S_IFCHR | 0600;
		p->stat.st_rdev = makedev(UNIX98_PTY_SLAVE_MAJOR, index - 1);
	} else {
		snprintf(name, sizeof(name), "%u", minor(device));
		ret = fstatat(pts, name, &p->stat, 0);
	}
	p->fs_type = DEVPTS_SUPER_MAGIC;
	link->len = snprintf(link->name, sizeof(link->name), "./dev/pts/%s", name);
out:
	if (ret)
		pr_err("Can't find the terminal of process %d in /dev/pts\n", p->pid);
	close_safe(&pts);
	return ret;
}

/* Returns the master among the descriptors of a pseudo-terminal, if that terminal controls a session. */
static struct tty_info *vz_controlling_master(struct tty_info *head)
{
	struct tty_info *info = head;

	if (!is_pty(head->driver))
		return NULL;
	do {
		if (tty_is_master(info))
			return info->tie->sid ? info : NULL;
		info = list_entry(info->sibling.next, struct tty_info, sibling);
	} while (info != head);
	return NULL;
}

/*
 * A process that does not lead its session gets a controlling terminal only from its parent, at the fork. CRIU creates
 * terminals after all forks. So the first process creates the controlling ones in advance.
 */
int vz_terminal_create(void)
{
	struct tty_info *head, *info;
	int master;

	list_for_each_entry(head, &all_ttys, list) {
		info = vz_controlling_master(head);
		if (!info || info->fdstore_id >= 0)
			continue;
		master = pty_open_ptmx_index(info->reg_d, info, info->tfe->flags);
		if (master < 0)
			return -1;
		/* Setting the window size later would send SIGWINCH to the session. */
		if (!restore_tty_params(master, info))
			info->fdstore_id = fdstore_add(master);
		close(master);
		if (info->fdstore_id < 0)
			return -1;
	}
	return 0;
}

/* Gives a session leader its controlling terminal, before it forks the rest of the session. */
int vz_terminal_attach(void)
{
	struct tty_info *head, *info;
	int master, slave, ret;

	list_for_each_entry(head, &all_ttys, list) {
		info = vz_controlling_master(head);
		if (!info || info->tie->sid != vpid(current))
			continue;
		master = fdstore_get(info->fdstore_id);
		if (master < 0)
			return -1;
		slave = unlock_pty(master) ? -1 : ioctl(master, TIOCGPTPEER, O_RDONLY | O_NOCTTY);
		ret = tty_set_sid(slave);
		close_safe(&slave);
		close(master);
		return ret;
	}
	return 0;
}
