// exitkill is preloaded into a restoring CRIU. It makes the kernel kill the threads that CRIU traces if CRIU dies.
//
// CRIU calls PTRACE_SETOPTIONS on every restored thread before any of them leaves the restorer, so adding one option is enough.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <linux/ptrace.h>
#include <stdlib.h>
#include <unistd.h>

enum { SELF = 5 }; // the descriptor that this library was loaded from

static long (*next)(int request, pid_t pid, void *address, long data);

__attribute__((constructor)) static void begin(void) {
	next = dlsym(RTLD_NEXT, "ptrace");
	unsetenv("LD_PRELOAD"); // the programs that CRIU runs must not inherit it
	close(SELF);
}

long ptrace(int request, pid_t pid, void *address, long data) {
	return next(request, pid, address, request == PTRACE_SETOPTIONS ? data | PTRACE_O_EXITKILL : data);
}
