// States of processes and threads, for states.c.
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <sys/epoll.h>
#include <sys/msg.h>
#include <sys/personality.h>
#include <sys/prctl.h>
#include <sys/shm.h>
#include <sys/timerfd.h>

static pthread_barrier_t started;

static void start_thread(void *(*run)(void *), void *argument, pthread_t *thread) {
	pthread_barrier_init(&started, NULL, 2);
	CHECK(pthread_create(thread, NULL, run, argument) == 0);
	pthread_barrier_wait(&started);
}

static int works_in(const char *want) {
	char path[64];
	return getcwd(path, sizeof path) && !strcmp(path, want);
}

static void *with_own_directory(void *path) {
	CHECK(unshare(CLONE_FS) == 0 && chdir(path) == 0);
	umask(077);
	CHECK(prctl(PR_MCE_KILL, PR_MCE_KILL_SET, PR_MCE_KILL_EARLY, 0, 0) == 0);
	pthread_barrier_wait(&started);
	while (access("/check", F_OK)) usleep(10000);
	CHECK(works_in(path) && umask(0) == 077 && chdir("/dev") == 0);
	CHECK(prctl(PR_MCE_KILL_GET, 0, 0, 0, 0) == PR_MCE_KILL_EARLY);
	return NULL;
}

static int events_of(int fd) {
	struct pollfd p = {fd, POLLIN};
	poll(&p, 1, 0);
	return p.revents;
}

// The kernel obeys protection keys when it writes for a process.
static int can_write(void *page) { return getcwd(page, 64) != NULL; }

static void process_settings(void) {
	pthread_t first, second;
	CHECK(chdir("/") == 0);
	start_thread(with_own_directory, "/bin", &first);
	start_thread(with_own_directory, "/run", &second);

	CHECK(mkfifo("/quiet", 0600) == 0 && mkfifo("/ended", 0600) == 0);
	int quiet = open("/quiet", O_RDONLY | O_NONBLOCK), copy = dup(quiet), other = open("/quiet", O_RDONLY | O_NONBLOCK);
	int ended = open("/ended", O_RDONLY | O_NONBLOCK), epoll = epoll_create(1);
	close(open("/ended", O_WRONLY));
	struct epoll_event event = {EPOLLIN};
	CHECK(epoll_ctl(epoll, EPOLL_CTL_ADD, quiet, &event) == 0 && flock(quiet, LOCK_EX) == 0);

	int inotify = inotify_init(), removed = inotify_add_watch(inotify, "/bin", IN_DELETE_SELF);
	char buffer[256];
	CHECK(inotify_rm_watch(inotify, removed) == 0 && read(inotify, buffer, sizeof buffer) > 0);

	int queue = msgget(IPC_PRIVATE, 0600), segment = shmget(IPC_PRIVATE, 4096, 0600);
	struct msqid_ds of_queue;
	struct shmid_ds of_segment;
	CHECK(msgctl(queue, IPC_STAT, &of_queue) == 0);
	of_queue.msg_qbytes = 999;
	CHECK(msgctl(queue, IPC_SET, &of_queue) == 0 && shmctl(segment, SHM_LOCK, NULL) == 0);

	char *page = mmap(NULL, 8192, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0), *secret = page + 4096;
	*secret = 7;
	int freed = pkey_alloc(0, 0), key = pkey_alloc(0, PKEY_DISABLE_WRITE), hidden = pkey_alloc(0, PKEY_DISABLE_ACCESS);
	if (key > 0) {
		CHECK(pkey_free(freed) == 0 && pkey_mprotect(page, 4096, PROT_READ | PROT_WRITE, key) == 0);
		CHECK(pkey_mprotect(secret, 4096, PROT_READ | PROT_WRITE, hidden) == 0);
	}

	await_checkpoints();
	CHECK(pthread_join(first, NULL) == 0 && pthread_join(second, NULL) == 0 && works_in("/"));
	CHECK(prctl(PR_MCE_KILL_GET, 0, 0, 0, 0) == PR_MCE_KILL_DEFAULT);
	CHECK(events_of(quiet) == 0 && events_of(other) == 0 && events_of(epoll) == 0 && events_of(ended) == POLLHUP);
	CHECK(fcntl(copy, F_SETFL, 0) == 0 && !(fcntl(quiet, F_GETFL) & O_NONBLOCK) && fcntl(other, F_GETFL) & O_NONBLOCK);
	CHECK(flock(other, LOCK_SH | LOCK_NB) == -1);
	CHECK(write(open("/quiet", O_WRONLY), "x", 1) == 1 && events_of(epoll) == POLLIN);
	CHECK(inotify_add_watch(inotify, "/bin", IN_DELETE_SELF) == removed + 1);
	CHECK(msgctl(queue, IPC_STAT, &of_queue) == 0 && of_queue.msg_qbytes == 999);
	CHECK(shmctl(segment, IPC_STAT, &of_segment) == 0 && of_segment.shm_perm.mode & SHM_LOCKED);
	if (key > 0) {
		CHECK(!can_write(page) && pkey_set(key, 0) == 0 && can_write(page) && pkey_alloc(0, 0) == freed);
		CHECK(!can_write(secret) && pkey_set(hidden, 0) == 0 && *secret == 7);
	}
}

static int idle(void *unused) {
	for (;;) pause();
}

static void *unshared(void *flags) {
	CHECK(unshare((long)flags) == 0);
	pthread_barrier_wait(&started);
	return idle(NULL), NULL;
}

static void *with_dependent_child(void *unused) {
	int ready[2];
	CHECK(pipe(ready) == 0);
	if (fork() == 0) {
		prctl(PR_SET_PDEATHSIG, SIGKILL);
		close(ready[1]);
		idle(NULL);
	}
	close(ready[1]);
	CHECK(read(ready[0], ready, 1) == 0);
	pthread_barrier_wait(&started);
	return idle(NULL), NULL;
}

static void lost_settings(void) {
	static char stack[16384], allow;
	pthread_t thread;
	start_thread(with_dependent_child, NULL, &thread);
	start_thread(unshared, (void *)CLONE_NEWUTS, &thread);
	start_thread(unshared, (void *)CLONE_FILES, &thread);
	CHECK(clone(idle, stack + sizeof stack, SIGUSR2, NULL) > 0);
	CHECK(clone(idle, stack + sizeof stack, CLONE_FS | SIGCHLD, NULL) > 0);
	prctl(PR_SET_SYSCALL_USER_DISPATCH, PR_SYS_DISPATCH_ON, 0, 0, &allow);
	CHECK(flock(creat("/shared/locked", 0600), LOCK_EX) == 0 && creat("/shared/open", 0600) > 0);
	await_checkpoints();
}
