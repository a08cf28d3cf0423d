// vz-init is PID 1 of a container that runs an application:
//
//	vz-init STOP_SIGNAL child|self PROGRAM [ARG...]
//
// With "child" it runs the program as its child, reaps orphans, forwards signals (SIGTERM as STOP_SIGNAL), and exits
// with the program's status. With "self" the program becomes PID 1, and a child only copies its output.
//
// The program's output is the FIFO /dev/.vz-output, which vz-init copies to the log. The log itself would not do:
// "echo >/dev/stderr" would truncate it. Neither would a pipe: only its creator may reopen it as /dev/stdout.
//
// /dev/.vz-status gets two bytes: 'r' and 0 once the program runs, 'e' and errno if it cannot be executed, and 'x' and
// the status after its exit. The agent may not be running at that time.

#include <linux/falloc.h>
#include <poll.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/wait.h>
#include <unistd.h>

#include "../../session/helper/bare.h"

enum { OUTPUT = 10, LOG, STATUS };          // descriptors
enum { KEPT = 1 << 20, BLOCK = 64 << 10 }; // bytes; KEPT is runtime.MaxBootLog

static void report(char kind, char value) {
	char both[] = {kind, value};
	sys(SYS_pwrite64, STATUS, (long)both, 2, 0, 0);
}

static long must(long result) {
	if (result < 0) report('e', -result), quit(126);
	return result;
}

static void open_as(int fd, const char *path, int flags) {
	long opened = must(sys(SYS_openat, AT_FDCWD, (long)path, flags, 0, 0));
	if (opened != fd) sys(SYS_dup3, opened, fd, flags & O_CLOEXEC, 0, 0), sys(SYS_close, opened, 0, 0, 0, 0);
}

// copy moves some output to the log, frees the old part of the log, and returns the number of bytes. On a full disk the
// output is dropped, so that the program is not blocked.
static long copy(void) {
	char data[16 << 10];
	long n = sys(SYS_read, OUTPUT, (long)data, sizeof data, 0, 0);
	if (n <= 0) return 0;
	sys(SYS_write, LOG, (long)data, n, 0, 0);
	long end = sys(SYS_lseek, LOG, 0, SEEK_CUR, 0, 0), old = (end - KEPT) & -BLOCK;
	if (old > 0 && end % BLOCK < n) sys(SYS_fallocate, LOG, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, 0, old, 0);
	return n;
}

static _Noreturn void finish(int status) {
	int code = WIFSIGNALED(status) ? 128 + WTERMSIG(status) : WEXITSTATUS(status);
	sys(SYS_kill, -1, SIGKILL, 0, 0, 0);
	for (long n, left = 2 * KEPT; left > 0 && (n = copy()); left -= n); // processes of other users may still write
	report('x', code);
	quit(code);
}

// supervise never returns. program is 0 if the program is not a child.
static _Noreturn void supervise(long program, int stop, const unsigned long *all) {
	struct pollfd fds[] = {{OUTPUT, POLLIN}, {must(sys(SYS_signalfd4, -1, (long)all, 8, SFD_NONBLOCK, 0)), POLLIN}};
	for (;;) {
		struct signalfd_siginfo got;
		sys(SYS_ppoll, (long)fds, 2, 0, 0, 8);
		copy();
		if (sys(SYS_read, fds[1].fd, (long)&got, sizeof got, 0, 0) <= 0 || !program) continue;
		if (got.ssi_signo != SIGCHLD) sys(SYS_kill, program, got.ssi_signo == SIGTERM ? stop : got.ssi_signo, 0, 0, 0);
		int status;
		for (long pid; (pid = sys(SYS_wait4, -1, (long)&status, WNOHANG, 0, 0)) > 0;)
			if (pid == program) finish(status);
	}
}

__attribute__((used)) _Noreturn void start(long *stack) {
	char **argv = (char **)(stack + 1), **envp = argv + stack[0] + 1, error = 0;
	unsigned long all = ~0ul, none = 0;
	int stop = 0, executed[2];
	if (stack[0] < 4) quit(2);
	for (char *p = argv[1]; *p; p++) stop = 10 * stop + *p - '0';
	sys(SYS_rt_sigprocmask, SIG_SETMASK, (long)&all, 0, 8, 0);
	sys(SYS_prctl, PR_SET_NAME, (long)"vz-init", 0, 0, 0);
	sys(SYS_close_range, 3, ~0u, 0, 0, 0);
	open_as(STATUS, "/dev/.vz-status", O_WRONLY | O_CLOEXEC);
	open_as(LOG, "/dev/kmsg", O_WRONLY | O_APPEND | O_CLOEXEC);
	open_as(OUTPUT, "/dev/.vz-output", O_RDWR | O_NONBLOCK | O_CLOEXEC);
	open_as(0, "/dev/null", O_RDWR); // a checkpoint cannot include the host's
	open_as(1, "/dev/.vz-output", O_WRONLY);
	sys(SYS_dup3, 1, 2, 0, 0, 0);
	must(sys(SYS_pipe2, (long)executed, O_CLOEXEC, 0, 0, 0));
	long child = must(fork_());
	if (child == 0) sys(SYS_setsid, 0, 0, 0, 0, 0); // so that "kill 0" does not reach both
	if ((child != 0) == (argv[2][0] == 's')) {
		sys(SYS_rt_sigprocmask, SIG_SETMASK, (long)&none, 0, 8, 0);
		error = -search(argv + 3, envp);
		report('e', error);
		sys(SYS_write, executed[1], (long)&error, 1, 0, 0);
		quit(127);
	}
	sys(SYS_close, executed[1], 0, 0, 0, 0);
	if (sys(SYS_read, executed[0], (long)&error, 1, 0, 0) > 0) quit(127);
	sys(SYS_close, executed[0], 0, 0, 0, 0);
	sys(SYS_chdir, (long)"/", 0, 0, 0, 0); // the program may delete its directory
	report('r', 0);
	supervise(child, stop, &all);
}
