// Enters the state that its argument names and creates /ready. Once /check exists, it checks that state. It writes
// "ok" or the failed condition to /result.
#define _GNU_SOURCE
#include <dirent.h>
#include <fcntl.h>
#include <net/if.h>
#include <linux/capability.h>
#include <linux/if_tun.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/file.h>
#include <sys/inotify.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/sem.h>
#include <sys/msg.h>
#include <sys/shm.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define CHECK(condition) ((condition) ? (void)0 : finish(#condition))

static void finish(const char *result) {
	dprintf(creat("/result", 0644), "%s", result);
	_exit(0);
}

// A state that is one of several reports to this pipe instead of creating /ready.
static int ready_pipe = -1;

static void await_checkpoints(void) {
	if (write(ready_pipe, "", 1) < 0) close(creat("/ready", 0644));
	while (access("/check", F_OK)) usleep(10000);
}

#include "process-states.h"

// The child of vfork exits soon after it was thawed, for which the test creates /thawed.
static void *spawn(void *unused) {
	pid_t child = vfork();
	if (child == 0) {
		close(creat("/ready", 0644));
		while (access("/thawed", F_OK)) usleep(1000);
		_exit(7);
	}
	int status;
	CHECK(waitpid(child, &status, 0) == child && WEXITSTATUS(status) == 7);
	return NULL;
}

static int at_path(typeof(bind) call, int fd, const char *path) {
	struct sockaddr_un address = {AF_UNIX};
	strcpy(address.sun_path, path);
	if (call(fd, &address, sizeof address)) finish(path);
	return fd;
}

static int bound(int type, const char *path) { return at_path(bind, socket(AF_UNIX, type, 0), path); }
static int connected(int type, const char *path) { return at_path(connect, socket(AF_UNIX, type, 0), path); }

static void mount_file(const char *source, const char *point) {
	mknod(point, S_IFREG, 0);
	CHECK(mount(source, point, NULL, MS_BIND, NULL) == 0);
}

// HAProxy uses rename, and OpenSSH uses link and unlink.
static void renamed_sockets(void) {
	char deep[128], byte;
	sprintf(deep, "/%0110d", 0);
	CHECK(chdir("/") == 0 && mkdir("/old", 0755) == 0 && symlink("/run", "/alias") == 0);
	int server = bound(SOCK_STREAM, "/run/tmp");
	CHECK(listen(server, 9) == 0 && rename("/run/tmp", "/run/renamed") == 0);
	int client = connected(SOCK_STREAM, "/run/renamed"), accepted = accept(server, NULL, NULL);
	int linked = bound(SOCK_DGRAM, "/temporary"), sender = connected(SOCK_DGRAM, "/temporary");
	CHECK(link("/temporary", "/linked") == 0 && unlink("/temporary") == 0);
	bound(SOCK_DGRAM, "old/moved");
	CHECK(rename("/old", deep) == 0 && chdir(deep) == 0);
	mount_file("/run/renamed", "/mounted");
	int unchanged = bound(SOCK_DGRAM, "/alias/unchanged");
	bound(SOCK_DGRAM, "/deleted");
	CHECK(unlink("/deleted") == 0);
	await_checkpoints();

	connected(SOCK_STREAM, "/run/renamed");
	connected(SOCK_STREAM, "/mounted");
	connected(SOCK_DGRAM, "/linked");
	connected(SOCK_DGRAM, "moved");
	CHECK(write(client, "a", 1) == 1 && read(accepted, &byte, 1) == 1);
	CHECK(write(sender, "a", 1) == 1 && read(linked, &byte, 1) == 1);
	CHECK(access("/run/tmp", F_OK) < 0);
	struct sockaddr_un address;
	getsockname(unchanged, &address, &(socklen_t){sizeof address});
	CHECK(strcmp(address.sun_path, "/alias/unchanged") == 0);
}

static void unreachable_sockets(void) {
	int left = bound(SOCK_DGRAM, "/left"), right = bound(SOCK_DGRAM, "/right");
	at_path(connect, left, "/right");
	at_path(connect, right, "/left");
	mount_file("/left", "/mounted");
	mount_file("/dev/null", "/right");
	bound(SOCK_DGRAM, "/linked");
	CHECK(link("/linked", "/other") == 0);
	await_checkpoints();
}

static void in_vfork(void) {
	pthread_t thread;
	pthread_create(&thread, NULL, spawn, NULL);
	pthread_join(thread, NULL);
	await_checkpoints();
}

// Like PHP's JIT buffer, the memory is the first executable mapping, and a worker makes it writable for a moment.
static void shared_code(void) {
	char *code = mmap((void *)(1 << 20), 4096, PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS | MAP_FIXED, -1, 0);
	strcpy(code, "old");
	CHECK(mprotect(code, 4096, PROT_READ | PROT_EXEC) == 0);
	if (fork() == 0) {
		await_checkpoints();
		mprotect(code, 4096, PROT_READ | PROT_WRITE);
		strcat(code, " new");
		_exit(0);
	}
	wait(NULL);
	CHECK(strcmp(code, "old new") == 0);
}

// The restore gives a deleted file its old name for a moment, which a watch must not report.
static int watch_deleted_files(void) {
	CHECK(mkdir("/spool", 0755) == 0 && creat("/spool/old", 0644) >= 0 && creat("/spool/replaced", 0644) >= 0);
	CHECK(unlink("/spool/old") == 0 && unlink("/spool/replaced") == 0 && close(creat("/spool/replaced", 0644)) == 0);
	int queue = inotify_init1(IN_NONBLOCK);
	CHECK(inotify_add_watch(queue, "/spool", IN_MOVE | IN_CREATE | IN_DELETE) > 0);
	return queue;
}

static void *pause_forever(void *unused) {
	for (;;) pause();
}

// CRIU runs into a trap in each thread.
static void ignored_trap(void) {
	pthread_t thread;
	CHECK(signal(SIGTRAP, SIG_IGN) != SIG_ERR && pthread_create(&thread, NULL, pause_forever, NULL) == 0);
	await_checkpoints();
	CHECK(signal(SIGTRAP, SIG_DFL) == SIG_IGN);
}

static void watches(void) {
	int quiet = watch_deleted_files();
	const char *links[] = {"/absolute", "/tmp/dangling", "/bin/vi"}; // the last one is in the template
	CHECK(mount("tmpfs", "/tmp", "tmpfs", 0, NULL) == 0); // its file handles do not survive a restore
	CHECK(symlink("/etc/passwd", links[0]) == 0 && symlink("nothing", links[1]) == 0);
	int queue = inotify_init1(IN_NONBLOCK);
	for (int i = 0; i < 3; i++) CHECK(inotify_add_watch(queue, links[i], IN_ATTRIB | IN_DONT_FOLLOW | IN_ONESHOT) > 0);
	await_checkpoints();
	char unexpected[4096];
	CHECK(read(quiet, unexpected, sizeof unexpected) < 0);
	for (int i = 0; i < 3; i++) {
		struct inotify_event event;
		CHECK(lchown(links[i], 1, 1) == 0);
		CHECK(read(queue, &event, sizeof event) > 0 && event.wd == i + 1 && event.mask == IN_ATTRIB);
		CHECK(read(queue, &event, sizeof event) > 0 && event.mask == IN_IGNORED);
	}
}

static void send_and_close(int socket, int fd) {
	_Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof fd)] = {0};
	struct msghdr message = {
		.msg_iov = &(struct iovec){"x", 1}, .msg_iovlen = 1, .msg_control = control, .msg_controllen = sizeof control,
	};
	struct cmsghdr *header = CMSG_FIRSTHDR(&message);
	*header = (struct cmsghdr){.cmsg_len = CMSG_LEN(sizeof fd), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS};
	memcpy(CMSG_DATA(header), &fd, sizeof fd);
	CHECK(sendmsg(socket, &message, 0) == 1);
	close(fd);
}

static int open_file(const char *name) { return open(name, O_RDWR | O_CREAT, 0644); }

// Only the queue of a socket keeps the locked files open, as with systemd's DynamicUser.
static void queued_locks(int type) {
	static char data[70000];
	int pair[2];
	CHECK(socketpair(AF_UNIX, type | SOCK_NONBLOCK, 0, pair) == 0);
	int files[] = {open_file("/exclusive"), open_file("/free"), open_file("/shared"), open_file("/range")};
	CHECK(flock(files[0], LOCK_EX) == 0 && flock(files[2], LOCK_SH) == 0);
	CHECK(fcntl(files[3], F_OFD_SETLK, &(struct flock){.l_type = F_WRLCK, .l_start = 5, .l_len = 3}) == 0);
	CHECK(write(pair[1], data, sizeof data) == sizeof data);
	for (int i = 0; i < 4; i++) send_and_close(pair[1], files[i]);
	await_checkpoints();

	struct flock range = {.l_type = F_RDLCK};
	CHECK(flock(open_file("/exclusive"), LOCK_SH | LOCK_NB) < 0);
	CHECK(flock(open_file("/free"), LOCK_EX | LOCK_NB) == 0);
	CHECK(flock(open_file("/shared"), LOCK_EX | LOCK_NB) < 0);
	CHECK(flock(open_file("/shared"), LOCK_SH | LOCK_NB) == 0);
	CHECK(fcntl(open_file("/range"), F_OFD_GETLK, &range) == 0 && range.l_start == 5 && range.l_len == 3);
	while (read(pair[0], data, sizeof data) > 0) continue; // closes the files
	CHECK(flock(open_file("/exclusive"), LOCK_EX | LOCK_NB) == 0);
}

// The first file keeps its name, the second loses it, and the third has only another name in the end.
static void in_tmpfs(void) {
	const char *names[] = {"/dev/shm/kept", "/dev/shm/deleted", "/run/linked"};
	int queue = inotify_init1(IN_NONBLOCK), files[3];
	char *pages[3];
	for (int i = 0; i < 3; i++) {
		files[i] = open_file(names[i]);
		CHECK(ftruncate(files[i], 1 << 20) == 0 && flock(files[i], LOCK_EX) == 0);
		pages[i] = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, files[i], 0);
		pages[i][0] = 'a';
		CHECK(inotify_add_watch(queue, names[i], IN_MODIFY) == i + 1);
	}
	CHECK(link(names[2], "/run/other") == 0 && unlink(names[2]) == 0 && unlink(names[1]) == 0);
	await_checkpoints();

	for (int i = 0; i < 3; i++) {
		struct inotify_event event;
		char link[32];
		sprintf(link, "/proc/self/fd/%d", files[i]);
		char name[64] = "";
		CHECK(readlink(link, name, sizeof name - 1) > 0 && (i != 1 || !strcmp(name, "/dev/shm/deleted (deleted)")));
		CHECK(flock(open(link, O_RDONLY), LOCK_SH | LOCK_NB) < 0);
		CHECK(pwrite(files[i], "b", 1, 1) == 1 && strcmp(pages[i], "ab") == 0);
		CHECK(read(queue, &event, sizeof event) > 0 && event.wd == i + 1 && event.mask == IN_MODIFY);
	}
}

static void listing(void) {
	for (int i = 0; i < 3000; i++) close(mkstemp((char[]){"/run/XXXXXX"}));
	CHECK(readdir(opendir("/run")));
	await_checkpoints();
}

static void read_maps(char *text, size_t size) {
	int fd = open("/proc/self/maps", O_RDONLY);
	for (ssize_t got; (got = read(fd, text, size - 1)) > 0; size -= got) text += got;
	*text = 0;
	close(fd);
}

// Reports whether a mapping starts at a page, with these rights.
static int starts_with(char *page, const char *rights) {
	static char maps[1 << 16];
	char start[32];
	read_maps(maps, sizeof maps);
	sprintf(start, "\n%lx-", (unsigned long)page);
	char *line = strstr(maps, start);
	return line && !strncmp(strchr(line, ' ') + 1, rights, 4);
}

// Reports whether no other process maps the page.
static int has_alone(void *page) {
	enum { EXCLUSIVE = 56 };
	unsigned long entry;
	int fd = open("/proc/self/pagemap", O_RDONLY);
	CHECK(pread(fd, &entry, sizeof entry, (unsigned long)page / 4096 * sizeof entry) == sizeof entry && !close(fd));
	return entry >> EXCLUSIVE & 1;
}

// Workers inherit five pages of a file: constants, relocated data, data, and two pages of constants. Each then departs
// from its parent in another way. There are enough of them for every shortcut of the extension "workers".
static void workers(void) {
	enum { COUNT = 40, PAGE = 4096 };
	char page[PAGE];
	int files[2] = {open("/library", O_RDWR | O_CREAT, 0644), open("/other", O_RDWR | O_CREAT, 0644)};
	for (int i = 0; i < 10; i++) CHECK(write(files[i / 5], memset(page, 'a' + i, PAGE), PAGE) == PAGE);
	char *at = mmap(NULL, 5 * PAGE, PROT_READ, MAP_PRIVATE, files[0], 0), *heap = malloc(64 * PAGE);
	char *relocated = at + PAGE, *data = at + 2 * PAGE, *last = at + 3 * PAGE;
	CHECK(!mprotect(relocated, 2 * PAGE, PROT_READ | PROT_WRITE));
	*relocated = 'R';
	*data = 'D';
	CHECK(!mprotect(relocated, PAGE, PROT_READ));
	for (int i = 0; i < 64; i++) heap[i * PAGE] = i;

	int ready[2], number = 0;
	CHECK(!pipe(ready));
	while (number < COUNT && fork()) number++;
	int way = number < COUNT ? number % 8 : -1;
	if (way == 1) *data = number;
	if (way == 2) CHECK(!madvise(data, PAGE, MADV_DONTNEED));
	if (way == 3) CHECK(mmap(last, 2 * PAGE, PROT_READ, MAP_PRIVATE | MAP_FIXED, files[1], 3 * PAGE) == last);
	if (way == 4) CHECK(!mprotect(last, 2 * PAGE, PROT_READ | PROT_WRITE) && (*last = 'W'));
	if (way == 5) CHECK(!munmap(last, 2 * PAGE));
	if (way == 6) CHECK(!mprotect(last, 2 * PAGE, PROT_READ | PROT_EXEC));
	if (way == 7) heap[17 * PAGE] = 100;
	if (way >= 0) CHECK(write(ready[1], "", 1) == 1);
	for (int i = 0; way < 0 && i < COUNT; i++) CHECK(read(ready[0], page, 1) == 1);
	if (way < 0) await_checkpoints();
	while (access("/check", F_OK)) usleep(100000);

	CHECK(at[0] == 'a' && *relocated == 'R' && relocated[1] == 'b');
	CHECK(*data == (way == 1 ? number : way == 2 ? 'c' : 'D'));
	CHECK(starts_with(relocated, "r--p") && starts_with(data, "rw-p"));
	CHECK(way == 5 ? msync(last, PAGE, MS_ASYNC) : *last == (way == 3 ? 'i' : way == 4 ? 'W' : 'd'));
	CHECK(way == 5 || starts_with(last, way == 4 ? "rw-p" : way == 6 ? "r-xp" : "r--p"));
	for (int i = 0; i < 64; i++) CHECK(heap[i * PAGE] == (way == 7 && i == 17 ? 100 : i));
	// A restore that gave each worker its own copies would multiply the container's memory.
	CHECK(way < 0 || (!has_alone(relocated) && has_alone(heap + 17 * PAGE) == (way == 7)));
	if (way >= 0) _exit(42);
	for (int i = 0, status; i < COUNT; i++) {
		CHECK(wait(&status) > 0 && WIFEXITED(status));
		if (WEXITSTATUS(status) != 42) _exit(0); // the worker has written the result
	}
}

static int child_is_ready[2];

// Returns in the parent once the child has called await_checks.
static int fork_and_await(void) {
	char byte;
	CHECK(!pipe(child_is_ready));
	pid_t child = fork();
	if (child) CHECK(read(child_is_ready[0], &byte, 1) == 1);
	return child;
}

static void await_checks(void) {
	CHECK(write(child_is_ready[1], "", 1) == 1);
	while (access("/check", F_OK)) usleep(10000);
}

enum { PASSED = 42 };

static void join(pid_t child) {
	int status;
	CHECK(waitpid(child, &status, 0) == child && WIFEXITED(status));
	if (WEXITSTATUS(status) != PASSED) _exit(0); // the child has written the result
}

// On other kernels, the preflight check refuses an eventfd in that mode.
static int shows_semaphore_mode(int eventfd) {
	char command[80];
	sprintf(command, "grep -q semaphore /proc/%d/fdinfo/%d", getpid(), eventfd);
	return !system(command);
}

// The timer has expired eleven times, and its signal is blocked.
static void counters(void) {
	eventfd_t count = 1UL << 40;
	int counter = eventfd(0, EFD_NONBLOCK);
	CHECK(!eventfd_write(counter, count));
	int semaphore = shows_semaphore_mode(counter) ? eventfd(5, EFD_SEMAPHORE) : eventfd(1, 0);
	sigset_t signals;
	sigemptyset(&signals);
	sigaddset(&signals, SIGRTMIN);
	sigprocmask(SIG_BLOCK, &signals, NULL);
	timer_t timer;
	CHECK(!timer_create(CLOCK_REALTIME, &(struct sigevent){.sigev_signo = SIGRTMIN}, &timer));
	struct itimerspec times = {.it_interval = {1000}, .it_value = {time(NULL) - 10100}};
	CHECK(!timer_settime(timer, TIMER_ABSTIME, &times, NULL));
	await_checkpoints();

	eventfd_t taken;
	CHECK(!eventfd_read(semaphore, &taken) && taken == 1);
	siginfo_t info;
	CHECK(!eventfd_read(counter, &count) && count == 1UL << 40);
	CHECK(sigtimedwait(&signals, &info, &(struct timespec){0}) == SIGRTMIN && info.si_overrun == 10);
	CHECK(sigtimedwait(&signals, &info, &(struct timespec){0}) < 0);
}

static int open_master(void) {
	int master = posix_openpt(O_RDWR | O_NOCTTY | O_NONBLOCK);
	CHECK(master >= 0 && !unlockpt(master));
	return master;
}

// Starts a session whose foreground job is a child of its leader. The leader opens the slave several times.
static pid_t start_session(int master, int job_exits) {
	pid_t leader = fork_and_await();
	if (leader) return leader;
	CHECK(setsid() > 0);
	int slave = open(ptsname(master), O_RDWR);
	for (int i = 0; i < 3; i++) CHECK(open(ptsname(master), O_RDWR) >= 0);
	pid_t job = fork();
	while (!job) pause();
	CHECK(!setpgid(job, job) && !tcsetpgrp(slave, job));
	if (job_exits) CHECK(!kill(job, SIGKILL) && wait(NULL) == job);
	await_checks();
	CHECK(job_exits || tcgetpgrp(slave) == job);
	if (!job_exits) kill(job, SIGKILL);
	_exit(PASSED);
}

// The first terminal has a high number, and a line that its slave has not read. The echo of that line is queued too.
static void terminals(void) {
	char text[16];
	int low[40];
	for (int i = 0; i < 40; i++) low[i] = open_master();
	int master = open_master(), slave = open(ptsname(master), O_RDWR | O_NOCTTY | O_NONBLOCK);
	for (int i = 0; i < 40; i++) close(low[i]);
	CHECK(write(master, "a\n", 2) == 2 && poll(&(struct pollfd){slave, POLLIN}, 1, -1) == 1);
	pid_t running = start_session(open_master(), 0), exited = start_session(open_master(), 1);
	await_checkpoints();

	join(running);
	join(exited);
	CHECK(!strcmp(ptsname(master), "/dev/pts/40"));
	CHECK(read(slave, text, sizeof text) == 2 && read(slave, text, sizeof text) < 0);
	CHECK(read(master, text, sizeof text) == 3 && read(master, text, sizeof text) < 0);
}

// A member of a session has a controlling terminal, and a descriptor of /dev/tty.
static void controlling_terminal(void) {
	int master = open_master();
	CHECK(open(ptsname(master), O_RDWR) >= 0);
	pid_t member = fork_and_await();
	if (!member) {
		int terminal = open("/dev/tty", O_RDWR);
		await_checks();
		CHECK(write(terminal, "a", 1) == 1 && open("/dev/tty", O_RDWR) >= 0);
		_exit(PASSED);
	}
	await_checkpoints();
	join(member);
}

static void tun(void) {
	struct ifreq request = {.ifr_name = "tun7", .ifr_flags = IFF_TUN};
	int device = open("/dev/net/tun", O_RDWR);
	CHECK(!ioctl(device, TUNSETIFF, &request));
	await_checkpoints();
	CHECK(!ioctl(device, TUNGETIFF, memset(&request, 0, sizeof request)) && !strcmp(request.ifr_name, "tun7"));
}

// Returns one end of a new TCP connection.
static int connect_to_self(void) {
	struct sockaddr_in address = {AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
	int server = socket(AF_INET, SOCK_STREAM, 0), client = socket(AF_INET, SOCK_STREAM, 0);
	CHECK(!bind(server, &address, sizeof address) && !listen(server, 1));
	CHECK(!getsockname(server, &address, &(socklen_t){sizeof address}));
	CHECK(!connect(client, &address, sizeof address) && accept(server, NULL, NULL) >= 0);
	return client;
}

static void datagrams_and_segments(void) {
	char byte;
	int pair[2], size, connection = connect_to_self();
	CHECK(!socketpair(AF_UNIX, SOCK_DGRAM | SOCK_NONBLOCK, 0, pair));
	for (int i = 0; i < 3; i++) CHECK(send(pair[1], "a", i % 2, 0) == i % 2);
	await_checkpoints();
	for (int i = 0; i < 3; i++) CHECK(recv(pair[0], &byte, 1, 0) == i % 2);
	CHECK(!getsockopt(connection, SOL_TCP, TCP_MAXSEG, &size, &(socklen_t){sizeof size}) && size > 1000);
}

// Covers a directory with a tmpfs in which the file f has the inode number of the covered one.
static void cover_with_twin(const char *dir) {
	CHECK(!mount("tmpfs", dir, "tmpfs", 0, NULL) && !chdir(dir));
	CHECK(!mkdir("unused", 0755) && !close(creat("f", 0644)) && !chdir("/"));
}

static int watch_file(const char *path) {
	int queue = inotify_init1(IN_NONBLOCK);
	CHECK(inotify_add_watch(queue, path, IN_ATTRIB) > 0);
	return queue;
}

static int sees_change(int queue, const char *path) {
	struct inotify_event event;
	return !chmod(path, 0600) && read(queue, &event, sizeof event) > 0;
}

// Each of two mount namespaces watches a file whose path leads to another file system in the other namespace.
static void covered_watches(void) {
	for (const char **dir = (const char *[]){"/a", "/b", NULL}; *dir; dir++) {
		CHECK(!mkdir(*dir, 0755) && !mount("tmpfs", *dir, "tmpfs", 0, NULL) && !chdir(*dir));
		CHECK(!mkdir("d", 0755) && !close(creat("d/f", 0644)) && !chdir("/"));
	}
	pid_t child = fork_and_await();
	if (!child) {
		CHECK(!unshare(CLONE_NEWNS) && !mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL));
		cover_with_twin("/a/d");
		int queue = watch_file("/b/d/f");
		await_checks();
		CHECK(sees_change(queue, "/b/d/f"));
		_exit(PASSED);
	}
	cover_with_twin("/b/d");
	int queue = watch_file("/a/d/f");
	await_checkpoints();
	CHECK(sees_change(queue, "/a/d/f"));
	join(child);
}

// The parent enlarges a mapping after the fork, as it does with its heap.
static void grown_mapping(void) {
	enum { SIZE = 1 << 20 };
	const int flags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED;
	char *at = memset(mmap((void *)(1L << 36), SIZE, PROT_READ | PROT_WRITE, flags, -1, 0), 'a', SIZE);
	pid_t child = fork_and_await();
	if (!child) {
		await_checks();
		CHECK(*at == 'a' && !has_alone(at));
		_exit(PASSED);
	}
	memset(mmap(at + SIZE, SIZE, PROT_READ | PROT_WRITE, flags, -1, 0), 'b', SIZE);
	await_checkpoints();
	join(child);
}

// Has the states whose dump is costly without our patches for CRIU.
static void costly(void) {
	CHECK(semget(IPC_PRIVATE, 1, 0600) >= 0); // CRIU then saves the namespaces itself
	CHECK(pwrite(memfd_create("code", 0), "data", 4, 2L << 40) == 4);
	for (int i = 0; i < 20; i++) connect_to_self();
	if (!fork()) {
		closefrom(3);
		for (int i = 0; i < 20 && fork(); i++) continue;
		while (pause()) continue;
	}
	await_checkpoints();
}

// A memfd of 2 TiB has data in its first page, across its middle, and in a last page that is not whole.
static void sparse_memfd(void) {
	const off_t size = (2L << 40) + 100, places[] = {0, (1L << 40) - 2, size - 4};
	char text[4];
	int fd = memfd_create("code", 0);
	for (int i = 0; i < 3; i++) CHECK(pwrite(fd, "data", 4, places[i]) == 4);
	await_checkpoints();
	for (int i = 0; i < 3; i++) CHECK(pread(fd, text, 4, places[i]) == 4 && !memcmp(text, "data", 4));
	CHECK(lseek(fd, 0, SEEK_END) == size && lseek(fd, 1 << 22, SEEK_DATA) >= (1L << 40) - (1 << 21));
}

#include "family.h"
#include "sockets.h"
#include "descriptors.h"
#include "nested.h"

static pthread_barrier_t capable_turn;

static unsigned long capability_set(int ambient) {
	unsigned long set = 0;
	for (long bit = 0; bit < 64; bit++) {
		int has = ambient ? prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_IS_SET, bit, 0L, 0L) : prctl(PR_CAPBSET_READ, bit);
		if (has == 1) set |= 1UL << bit;
	}
	return set;
}

static void *keep_capabilities(void *number) {
	struct __user_cap_header_struct head = {_LINUX_CAPABILITY_VERSION_3};
	struct __user_cap_data_struct sets[2];
	long raised = (long)number % 2 ? CAP_KILL : CAP_CHOWN;
	CHECK(!syscall(SYS_capget, &head, sets));
	sets[0].inheritable = 1 << raised;
	CHECK(!syscall(SYS_capset, &head, sets) && !prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_RAISE, raised, 0L, 0L));
	CHECK(!prctl(PR_CAPBSET_DROP, 10 + (long)number % 30));
	unsigned long bounding = capability_set(0);
	pthread_barrier_wait(&capable_turn);
	pthread_barrier_wait(&capable_turn);
	CHECK(capability_set(0) == bounding && capability_set(1) == 1UL << raised);
	return NULL;
}

// Each thread has its own bounding and ambient capabilities. A restore touches few pages for it.
static void thread_capabilities(void) {
	enum { COUNT = 200, MOST_FAULTS = 13 }; // for each thread; a whole stack makes it 15
	pthread_t threads[COUNT];
	struct rusage since_restore;
	pthread_barrier_init(&capable_turn, NULL, COUNT + 1);
	for (long i = 0; i < COUNT; i++) CHECK(!pthread_create(&threads[i], NULL, keep_capabilities, (void *)i));
	pthread_barrier_wait(&capable_turn);
	await_checkpoints();
	CHECK(!getrusage(RUSAGE_THREAD, &since_restore));
	pthread_barrier_wait(&capable_turn);
	for (int i = 0; i < COUNT; i++) pthread_join(threads[i], NULL);
	CHECK(since_restore.ru_minflt < COUNT * MOST_FAULTS);
}

// System V objects are older than limits that would refuse or remove them.
static void ipc_limits(void) {
	struct { long type; char text[100]; } message = {1, "kept"};
	int queue = msgget(IPC_PRIVATE, 0600), set = semget(IPC_PRIVATE, 9, 0600);
	char *memory = shmat(shmget(IPC_PRIVATE, 1 << 14, 0600), NULL, 0);
	CHECK(memory != MAP_FAILED && !msgsnd(queue, &message, sizeof(message.text), 0));
	*memory = 'm';
	// Older kernels do not let a container write them.
	CHECK(!system("cd /proc/sys/kernel; echo 1 >shm_rmid_forced; echo 4096 >shmmax; echo 0 >msgmni; "
		"echo 2 2 2 2 >sem; cat shm* msg* sem* >/limits"));
	await_checkpoints();
	CHECK(!system("cd /proc/sys/kernel && cat shm* msg* sem* | cmp - /limits"));
	CHECK(*memory == 'm' && semctl(set, 8, GETVAL) == 0);
	CHECK(msgrcv(queue, &message, sizeof(message.text), 0, IPC_NOWAIT) == sizeof(message.text));
}

int main(int argc, char **argv) {
	if (!strcmp(argv[1], "families")) in_families((void (*[])(void)){relatives, unaccepted, hidden_files}, 3);
	if (!strcmp(argv[1], "unrestorable")) in_families((void (*[])(void)){unrestorable}, 1);
	if (!strcmp(argv[1], "vfork")) in_vfork();
	if (!strcmp(argv[1], "process-settings")) process_settings();
	if (!strcmp(argv[1], "lost-settings")) lost_settings();
	if (!strcmp(argv[1], "shared-code")) shared_code();
	if (!strcmp(argv[1], "thread-capabilities")) thread_capabilities();
	if (!strcmp(argv[1], "ipc-limits")) ipc_limits();
	if (!strcmp(argv[1], "workers")) workers();
	if (!strcmp(argv[1], "sparse-memfd")) sparse_memfd();
	if (!strcmp(argv[1], "counters")) counters();
	if (!strcmp(argv[1], "terminals")) terminals();
	if (!strcmp(argv[1], "controlling-terminal")) controlling_terminal();
	if (!strcmp(argv[1], "tun")) tun();
	if (!strcmp(argv[1], "datagrams-and-segments")) datagrams_and_segments();
	if (!strcmp(argv[1], "covered-watches")) covered_watches();
	if (!strcmp(argv[1], "grown-mapping")) grown_mapping();
	if (!strcmp(argv[1], "paths")) paths();
	if (!strcmp(argv[1], "signal-driven")) signal_driven();
	if (!strcmp(argv[1], "two-devpts")) two_devpts();
	if (!strcmp(argv[1], "netlink-ack")) netlink_ack();
	if (!strcmp(argv[1], "idle-cork")) idle_cork();
	if (!strcmp(argv[1], "personalities")) personalities();
	if (!strcmp(argv[1], "removed-segment")) removed_segment();
	if (!strcmp(argv[1], "pid-namespace")) pid_namespace();
	if (!strcmp(argv[1], "cgroup-namespace")) cgroup_namespace();
	if (!strcmp(argv[1], "ipc-namespaces")) ipc_namespaces();
	if (!strcmp(argv[1], "watch-overlay")) watch_overlay();
	if (!strcmp(argv[1], "costly")) costly();
	if (!strcmp(argv[1], "kept-sockets")) kept_sockets();
	if (!strcmp(argv[1], "full-queues")) full_queues();
	if (!strcmp(argv[1], "partial-ack")) partial_ack();
	if (!strcmp(argv[1], "reserved")) {
		CHECK(mmap(NULL, 32L << 30, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0) != MAP_FAILED);
		await_checkpoints();
	}
	if (!strcmp(argv[1], "refused-sockets")) refused_sockets();
	if (!strcmp(argv[1], "tmpfs")) in_tmpfs();
	if (!strcmp(argv[1], "listing")) listing();
	if (!strcmp(argv[1], "ignored-trap")) ignored_trap();
	if (!strcmp(argv[1], "watches")) watches();
	if (!strcmp(argv[1], "locks-in-datagrams")) queued_locks(SOCK_DGRAM);
	if (!strcmp(argv[1], "locks-in-stream")) queued_locks(SOCK_STREAM);
	if (!strcmp(argv[1], "renamed-sockets")) renamed_sockets();
	if (!strcmp(argv[1], "unreachable-sockets")) unreachable_sockets();
	finish("ok");
}
