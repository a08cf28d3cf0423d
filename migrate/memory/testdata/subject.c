/* A process for the tests of write tracking. It runs one command per input line and answers each with a line. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <linux/userfaultfd.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/shm.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define K 4096
#define M (1L << 20)
#define RW (PROT_READ | PROT_WRITE)
#define check(ok) ((ok) ? 0 : (printf("line %d: %m\n", __LINE__), exit(1), 0))
#define on(name) else if (!strcmp(line, name "\n"))

static char *const a = (char *)0x200000000, *const b = (char *)0x300000000; /* 8 MiB each */
static char *anon, *sysv, *mapped, *blocked, stack[1 << 16];
static int memfd, uffd, orders[2], answers[2];
static long stamp;
static volatile long signals;
static pthread_t writer;

static void fill(char *at, long size)
{
	for (long i = 0; i < size; i += K)
		*(long *)(at + i + 64) = ++stamp;
}

static char *map(char *at, long size)
{
	check(mmap(at, size, RW, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED, -1, 0) == at);
	return at;
}

static void move(char *from, char *to) { check(mremap(from, 8 * M, 8 * M, MREMAP_MAYMOVE | MREMAP_FIXED, to) == to); }

static void count(int signal) { signals++; }

/* Pins a page of a, and writes to it only when the page "blocked" appears. */
static void *write_late(void *unused)
{
	struct iovec from = { blocked, K }, to = { a + 9 * K, K };
	check(process_vm_writev(getpid(), &from, 1, &to, 1, 0) == K);
	return NULL;
}

static int sibling(void *unused)
{
	prctl(PR_SET_PDEATHSIG, SIGKILL);
	for (char c; read(orders[0], &c, 1) == 1; check(write(answers[1], &c, 1) == 1))
		fill(b + M, 5 * K);
	return 0;
}

static double now(void)
{
	struct timespec t;
	clock_gettime(CLOCK_MONOTONIC, &t);
	return t.tv_sec + t.tv_nsec / 1e9;
}

int main(int argc, char **argv)
{
	char line[64], c = 0;
	alarm(300); /* in case the test dies */
	setbuf(stdout, NULL);
	stamp = argc * 1000000L;
	fill(map(a, 8 * M), 8 * M);
	fill(map(b, 8 * M), 8 * M);
	while (puts("ok"), fgets(line, sizeof(line), stdin)) {
		if (0);
		on("write") { fill(a + 3 * K, K); fill(b + M, 300 * K); }
		on("scatter") { for (long i = 0; i < 8 * M; i += 2 * K) fill(a + i, K); }
		on("readfile") { int f = open("/dev/urandom", O_RDONLY); check(read(f, a + K + 9, 3 * K) == 3 * K); close(f); }
		on("dontneed") check(!madvise(a + M, M, MADV_DONTNEED));
		on("free") check(!madvise(a + M, M, MADV_FREE));
		on("pageout") check(!madvise(a, 8 * M, MADV_PAGEOUT));
		on("look") { for (long i = 0; i < 8 * M; i += K) c += ((volatile char *)a)[i]; }
		on("refill") fill(a + M, M / 2);
		on("replace") fill(map(a, 8 * M), M);
		on("unmap") check(!munmap(a + M, M));
		on("swap") { move(a, a + 64 * M); move(b, a); move(a + 64 * M, b); }
		on("grow") { check(mremap(a, 8 * M, 12 * M, 0) == a); fill(a + 8 * M, 2 * M); }
		on("stack") {
			check(mmap(b, 8 * M, RW, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED | MAP_GROWSDOWN, -1, 0) == b);
			fill(b, 8 * M);
		}
		on("trim") check(!munmap(b, M));
		on("brk") fill(sbrk(M), M - K);
		on("hide") check(!mprotect(a, 2 * M, PROT_NONE));
		on("show") check(!mprotect(a, 2 * M, RW));
		on("guard") madvise(a + 5 * K, K, 102); /* MADV_GUARD_INSTALL, since Linux 6.13 */
		on("huge") { madvise(map(a, 8 * M), 8 * M, MADV_HUGEPAGE); fill(a, 6 * M); }
		on("small") {
			madvise(map(a, 8 * M), 8 * M, MADV_NOHUGEPAGE), fill(a, 8 * M);
			madvise(map(b, 8 * M), 8 * M, MADV_NOHUGEPAGE), fill(b, 8 * M);
		}
		on("collapse") madvise(b, 8 * M, 25); /* MADV_COLLAPSE */
		on("file") {
			check(mmap(a + M, 2 * K, RW, MAP_PRIVATE | MAP_FIXED, open(argv[0], O_RDONLY), 0) == a + M);
			fill(a + M, 2 * K);
		}
		on("fork") {
			check(!pipe(answers));
			if (!fork()) {
				prctl(PR_SET_PDEATHSIG, SIGKILL);
				fill(a, M);
				check(write(answers[1], &c, 1) == 1);
				for (;;) pause();
			}
			check(read(answers[0], &c, 1) == 1);
		}
		on("sibling") { check(!pipe(orders) && !pipe(answers)); check(clone(sibling, stack + sizeof(stack), CLONE_VM | SIGCHLD, NULL) > 0); }
		on("order") check(write(orders[1], &c, 1) == 1 && read(answers[0], &c, 1) == 1);
		on("exec") execl(argv[0], argv[0], "again", NULL);
		on("aio") { long context = 0; check(!syscall(SYS_io_setup, 1, &context)); }
		on("pin") {
			blocked = map(a + 128 * M, K);
			struct uffdio_api api = { UFFD_API };
			struct uffdio_register range = { { (long)blocked, K }, UFFDIO_REGISTER_MODE_MISSING };
			struct uffd_msg fault;
			check((uffd = syscall(SYS_userfaultfd, 0)) >= 0 && !ioctl(uffd, UFFDIO_API, &api) && !ioctl(uffd, UFFDIO_REGISTER, &range));
			check(!pthread_create(&writer, NULL, write_late, NULL) && read(uffd, &fault, sizeof(fault)) > 0);
		}
		on("unpin") check(!close(uffd) && !pthread_join(writer, NULL));
		on("share") {
			int id = shmget(IPC_PRIVATE, 8 * M, 0600);
			check((sysv = shmat(id, NULL, 0)) != MAP_FAILED && !shmctl(id, IPC_RMID, NULL));
			check((anon = mmap(NULL, 64 * M, RW, MAP_SHARED | MAP_ANONYMOUS, -1, 0)) != MAP_FAILED);
			check(!ftruncate(memfd = memfd_create("m", MFD_ALLOW_SEALING), 8 * M + 100));
			check((mapped = mmap(NULL, 8 * M + K, RW, MAP_SHARED, memfd, 0)) != MAP_FAILED);
			fill(sysv, 8 * M), fill(anon + M, 8 * M), fill(mapped, 8 * M + K);
		}
		on("child") { if (!fork()) { fill(sysv + M, 3 * K); fill(anon + 8 * M, 2 * M); _exit(0); } wait(NULL); stamp += M; }
		on("pwrite") check(pwrite(memfd, "new", 3, 5 * K) == 3);
		on("punch") check(!madvise(anon + 2 * M, M, MADV_REMOVE));
		on("shrink") check(!ftruncate(memfd, 6 * M));
		on("detach") check(!shmdt(sysv));
		on("seal") check(!munmap(mapped, 8 * M + K) && !fcntl(memfd, F_ADD_SEALS, F_SEAL_WRITE));
		on("confine") { /* no free descriptor, and death at the calls that are injected */
			struct sock_filter code[] = {
				BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
				BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_userfaultfd, 2, 0), BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_clone, 1, 0),
				BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW), BPF_STMT(BPF_RET, SECCOMP_RET_KILL_PROCESS),
			};
			check(!setrlimit(RLIMIT_NOFILE, &(struct rlimit){ 3, 3 }));
			check(!prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &(struct sock_fprog){ 5, code }));
		}
		on("epoll") { /* until the next line, with another signal mask */
			struct epoll_event event = { EPOLLIN };
			sigset_t during, after;
			int e = epoll_create1(0);
			sigfillset(&during);
			check(!epoll_ctl(e, EPOLL_CTL_ADD, 0, &event) && puts("ok") && epoll_pwait(e, &event, 1, 600000, &during) == 1);
			check(!sigprocmask(SIG_BLOCK, NULL, &after) && !sigismember(&after, SIGUSR1) && fgets(line, sizeof(line), stdin));
		}
		on("sleep") { double start = now(); puts("ok"); check(!usleep(300000) && now() - start >= 0.3); }
		on("spin") { /* until 200 queued signals have arrived */
			signal(SIGRTMIN, count), signal(SIGCHLD, count);
			puts("ok");
			for (volatile long x = 0, y = 0; signals < 200; x++, y += 3)
				check(y == 3 * x);
			check(signals == 200 && waitpid(-1, NULL, __WALL | WNOHANG) < 0 && errno == ECHILD);
		}
		else check(0);
	}
}
