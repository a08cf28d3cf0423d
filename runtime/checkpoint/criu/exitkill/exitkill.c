// exitkill is preloaded into CRIU. In a restore, it makes the kernel kill the threads that CRIU traces if CRIU dies.
//
// CRIU calls PTRACE_SETOPTIONS on every restored thread before any of them leaves the restorer, so adding one option is enough.
//
// It also lets CRIU read and set resource limits as the owner of a container's user namespace.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/nsfs.h>
#include <linux/ptrace.h>
#include <linux/securebits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { SELF = 5 }; // the descriptor that this library was loaded from

static long (*next)(int request, pid_t pid, void *address, long data);
static long (*call)(long number, ...);
static int restoring;

__attribute__((constructor)) static void begin(void) {
	next = dlsym(RTLD_NEXT, "ptrace");
	restoring = getenv("VZ_RESTORING") != NULL;
	unsetenv("LD_PRELOAD"); // the programs that CRIU runs must not inherit it
	close(SELF);
}

long ptrace(int request, pid_t pid, void *address, long data) {
	return next(request, pid, address, restoring && request == PTRACE_SETOPTIONS ? data | PTRACE_O_EXITKILL : data);
}

// become changes the effective uid, but keeps the capabilities and the fsuid.
static void become(long uid) {
	call(SYS_prctl, PR_SET_SECUREBITS, SECBIT_NO_SETUID_FIXUP, 0, 0, 0);
	call(SYS_setresuid, -1L, uid, -1L);
	call(SYS_setfsuid, 0);
	call(SYS_prctl, PR_SET_SECUREBITS, 0, 0, 0, 0);
	call(SYS_prctl, PR_SET_DUMPABLE, uid == 0, 0, 0, 0); // so that /proc/self belongs to the fsuid
}

// owner_of returns the owner of the user namespace of a process, or 0.
static uid_t owner_of(pid_t pid) {
	char path[32];
	uid_t owner = 0;
	snprintf(path, sizeof path, "/proc/%d/ns/user", pid);
	int ns = open(path, O_RDONLY | O_CLOEXEC);
	if (ns >= 0) {
		call(SYS_ioctl, ns, NS_GET_OWNER_UID, &owner);
		close(ns);
	}
	return owner;
}

long syscall(long number, ...) {
	long a[6];
	va_list args;
	va_start(args, number);
	for (int i = 0; i < 6; i++) a[i] = va_arg(args, long);
	va_end(args);
	if (!call) call = dlsym(RTLD_NEXT, "syscall"); // the constructors of other libraries run before ours

	uid_t owner = 0;
	long result = call(number, a[0], a[1], a[2], a[3], a[4], a[5]);
	if (number == SYS_prlimit64 && result < 0 && errno == EPERM && (pid_t)a[0]) { // the host's root lacks CAP_SYS_RESOURCE
		become(owner = owner_of(a[0]));
		result = call(number, a[0], a[1], a[2], a[3]);
	}
	if (owner) become(0);
	return result;
}

int prlimit64(pid_t pid, int resource, const void *set, void *old) {
	return syscall(SYS_prlimit64, (long)pid, (long)resource, set, old, 0L, 0L);
}
