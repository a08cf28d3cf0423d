// What a program needs to run in a container without a C library. It must define start(long *stack).

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <sys/syscall.h>

static long sys(long n, long a, long b, long c, long d, long e) {
#if defined(__x86_64__)
	register long r10 __asm__("r10") = d, r8 __asm__("r8") = e;
	__asm__ volatile("syscall" : "+a"(n) : "D"(a), "S"(b), "d"(c), "r"(r10), "r"(r8) : "rcx", "r11", "memory");
	return n;
#elif defined(__aarch64__)
	register long x8 __asm__("x8") = n, x0 __asm__("x0") = a, x1 __asm__("x1") = b, x2 __asm__("x2") = c, x3 __asm__("x3") = d, x4 __asm__("x4") = e;
	__asm__ volatile("svc 0" : "+r"(x0) : "r"(x8), "r"(x1), "r"(x2), "r"(x3), "r"(x4) : "memory");
	return x0;
#endif
}

static long fork_(void) { return sys(SYS_clone, SIGCHLD, 0, 0, 0, 0); }
static _Noreturn void quit(int code) { for (;;) sys(SYS_exit_group, code, 0, 0, 0, 0); }

// run executes the program at a path. ENOENT for an existing file means that it lacks its interpreter.
static long run(const char *path, char **argv, char **envp) {
	long e = sys(SYS_execve, (long)path, (long)argv, (long)envp, 0, 0);
	if (e == -ENOENT && sys(SYS_faccessat, AT_FDCWD, (long)path, 0, 0, 0) == 0) e = -ELIBACC;
	return e;
}

// search executes a program by name, as execvp does.
static long search(char **argv, char **envp) {
	const char *path = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", *name = argv[0];
	for (const char *p = name; *p; p++)
		if (*p == '/') return run(name, argv, envp);
	for (char **e = envp; *e; e++)
		if ((*e)[0] == 'P' && (*e)[1] == 'A' && (*e)[2] == 'T' && (*e)[3] == 'H' && (*e)[4] == '=') path = *e + 5;
	long error = -ENOENT;
	for (;; path++) {
		char file[4096];
		unsigned n = 0;
		for (; *path && *path != ':'; path++)
			if (n < sizeof file - 2) file[n++] = *path;
		if (n) file[n++] = '/';
		for (const char *p = name; *p && n < sizeof file - 1; p++) file[n++] = *p;
		file[n] = 0;
		long e = *name ? run(file, argv, envp) : -ENOENT;
		if (e != -ENOENT && e != -ENOTDIR) error = e;
		if (e != -ENOENT && e != -ENOTDIR && e != -EACCES || !*path) return error;
	}
}

#if defined(__x86_64__)
__asm__(".globl _start\n_start: mov %rsp, %rdi\n and $-16, %rsp\n call start\n");
#elif defined(__aarch64__)
__asm__(".globl _start\n_start: mov x0, sp\n b start\n");
#endif
