// vz-session holds the terminal or pipes of a command that exec runs in a container, so that a checkpoint includes them:
//
//	vz-session ID tty|pipes PROGRAM [ARG...]
//
// Its standard input is a socket to the agent. It forks into three processes:
//
//	parent   reaps the holder, because the container's PID 1 might not. Only its parent is outside of the container.
//	         The agent kills it before a checkpoint, and the holder becomes a child of PID 1.
//	holder   keeps the terminal's master as descriptor 0, or the outer ends of three pipes as 0, 1 and 2. The agent copies
//	         them with pidfd_getfd, also after a migration. SIGUSR1 closes the input. SIGTERM means that the command's
//	         exit status was read or is not needed.
//	command  writes "r" to the socket, waits for a byte, and executes the program. If that fails it writes errno.
//
// It uses no library and no memory but its stack, so it adds almost nothing to a dump.

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/wait.h>

#include "bare.h"

enum { AGENT = 9 }; // where the socket is kept

static void move(int from, int to) { sys(SYS_dup3, from, to, 0, 0, 0), sys(SYS_close, from, 0, 0, 0, 0); }

static _Noreturn void fail(long error) {
	char e = -error;
	sys(SYS_write, AGENT, (long)&e, 1, 0, 0);
	quit(127);
}

// forget blanks the arguments from an index on, so that a search for the program does not find the helper.
static void forget(char **argv, int from) {
	for (char **a = argv + from; *a; a++)
		for (volatile char *p = *a; *p; p++) *p = 0;
	sys(SYS_chdir, (long)"/", 0, 0, 0, 0);
}

static _Noreturn void command(int tty, const int *ends, const unsigned long *mask, char **argv, char **envp) {
	char byte = 'r';
	sys(SYS_setsid, 0, 0, 0, 0, 0);
	for (int i = 0; i < 3; i++) sys(SYS_dup3, ends[i], i, 0, 0, 0);
	if (tty) sys(SYS_ioctl, 0, TIOCSCTTY, 0, 0, 0);
	sys(SYS_rt_sigprocmask, SIG_SETMASK, (long)mask, 0, 8, 0);
	sys(SYS_write, AGENT, (long)&byte, 1, 0, 0);
	if (sys(SYS_read, AGENT, (long)&byte, 1, 0, 0) != 1) quit(127);
	fail(search(argv, envp));
}

static _Noreturn void hold(char **argv, char **envp) {
	int tty = argv[2][0] == 't', ends[3], no = 0, p[2];
	unsigned long signals = 1ul << (SIGUSR1 - 1) | 1ul << (SIGTERM - 1), mask;
	sys(SYS_setsid, 0, 0, 0, 0, 0);
	sys(SYS_rt_sigprocmask, SIG_BLOCK, (long)&signals, (long)&mask, 8, 0);
	if (tty) {
		long m = sys(SYS_openat, AT_FDCWD, (long)"/dev/ptmx", O_RDWR | O_NOCTTY | O_CLOEXEC, 0, 0);
		if (m < 0) fail(m);
		sys(SYS_ioctl, m, TIOCSPTLCK, (long)&no, 0, 0);
		long s = sys(SYS_ioctl, m, TIOCGPTPEER, O_RDWR | O_NOCTTY | O_CLOEXEC, 0, 0);
		if (s < 0) fail(s);
		ends[0] = ends[1] = ends[2] = s;
		move(m, 0);
	}
	for (int i = 0; i < 3 && !tty; i++) {
		long e = sys(SYS_pipe2, (long)p, O_CLOEXEC, 0, 0, 0);
		if (e < 0) fail(e);
		ends[i] = p[i != 0];
		move(p[i == 0], i);
	}
	long child = fork_();
	if (child < 0) fail(child);
	if (child == 0) command(tty, ends, &mask, argv + 3, envp);
	for (int i = tty ? 1 : 3; i <= AGENT; i++) sys(SYS_close, i, 0, 0, 0, 0);
	forget(argv, 2);
	for (;;) {
		long s = sys(SYS_rt_sigtimedwait, (long)&signals, 0, 0, 8, 0);
		if (s == SIGUSR1) sys(SYS_close, 0, 0, 0, 0, 0);
		if (s == SIGTERM) break;
	}
	sys(SYS_wait4, child, 0, WNOHANG, 0, 0);
	quit(0);
}

__attribute__((used)) _Noreturn void start(long *stack) {
	char **argv = (char **)(stack + 1), **envp = argv + stack[0] + 1;
	if (stack[0] < 4) quit(2);
	sys(SYS_prctl, PR_SET_NAME, (long)"vz-session", 0, 0, 0);
	sys(SYS_close_range, 3, ~0u, 0, 0, 0);
	sys(SYS_dup3, 0, AGENT, O_CLOEXEC, 0, 0);
	long holder = fork_();
	if (holder < 0) fail(holder);
	if (holder == 0) hold(argv, envp);
	for (int i = 0; i <= AGENT; i++) sys(SYS_close, i, 0, 0, 0, 0);
	forget(argv, 1);
	while (sys(SYS_wait4, holder, 0, 0, 0, 0) == -EINTR);
	quit(0);
}
