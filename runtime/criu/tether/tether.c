// tether is loaded into a restoring CRIU, and has the kernel kill the threads that CRIU traces if CRIU dies.
//
// CRIU sets its options for every restored thread before it lets any of them leave its own code, so one more option is all it takes.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <linux/ptrace.h>
#include <stdlib.h>
#include <unistd.h>

enum { SELF = 5 }; // the descriptor that this library was loaded from

static long (*next)(int request, pid_t pid, void *address, long data);

__attribute__((constructor)) static void begin(void) {
	next = dlsym(RTLD_NEXT, "ptrace");
	unsetenv("LD_PRELOAD"); // it is not for the programs that CRIU runs
	close(SELF);
}

long ptrace(int request, pid_t pid, void *address, long data) {
	return next(request, pid, address, request == PTRACE_SETOPTIONS ? data | PTRACE_O_EXITKILL : data);
}
