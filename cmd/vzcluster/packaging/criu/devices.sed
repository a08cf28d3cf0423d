# SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
# Keeps controlling terminals and descriptors of /dev/tty (see vz-terminal.h), and leaves TUN devices to the agent.
#file criu/include/tty.h
$i struct fd_link;
$i int vz_terminal_name(int lfd, struct fd_parms *p, struct fd_link *link);
$i int vz_terminal_create(void);
$i int vz_terminal_attach(void);
#file criu/files.c
# A descriptor of a TUN device is only opened again. The agent attaches it.
434c return &regfile_dump_ops;
470a if (minor(p->stat.st_rdev) == TUN_MINOR) p->pos = -1ULL;
480a if (vz_terminal_name(lfd, p, &link)) return -1;
#file criu/cr-restore.c
1487a if (!current->parent && vz_terminal_create()) return -1;
1502a if (vz_terminal_attach()) return -1;
#file criu/tty.c
# The kernel gives out the lowest free number, so all lower numbers must be held for a moment.
591s/32/MAX_PTY_INDEX + 1/
# The foreground job may have exited just before the freeze.
688c if (ioctl(fd, TIOCSPGRP, &group) && errno != ESRCH) {
# The master must set the foreground job, also if the slave was opened several times.
1534c if (!tty_is_master(info) && is_pty(info->driver) && tty_has_active_pair(info))
# The agent saves queued data. CRIU would take it out of the source, and have it echoed and translated a second time.
2302c else if (0 && tty_dump_queued_data())
$a #include "vz-terminal.h"
