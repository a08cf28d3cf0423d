// Enters the state that its argument names and creates /ready. Once /check exists, it checks that state. It writes
// "ok" or the failed condition to /result.
#define _GNU_SOURCE
#include <dirent.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/inotify.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

#define CHECK(condition) ((condition) ? (void)0 : finish(#condition))

static void finish(const char *result) {
	dprintf(creat("/result", 0644), "%s", result);
	_exit(0);
}

static void await_checkpoints(void) {
	close(creat("/ready", 0644));
	while (access("/check", F_OK)) usleep(10000);
}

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

static void watches(void) {
	const char *links[] = {"/absolute", "/tmp/dangling", "/bin/vi"}; // the last one is in the template
	CHECK(mount("tmpfs", "/tmp", "tmpfs", 0, NULL) == 0); // its file handles do not survive a restore
	CHECK(symlink("/etc/passwd", links[0]) == 0 && symlink("nothing", links[1]) == 0);
	int queue = inotify_init1(IN_NONBLOCK);
	for (int i = 0; i < 3; i++) CHECK(inotify_add_watch(queue, links[i], IN_ATTRIB | IN_DONT_FOLLOW | IN_ONESHOT) > 0);
	await_checkpoints();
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

int main(int argc, char **argv) {
	if (!strcmp(argv[1], "vfork")) in_vfork();
	if (!strcmp(argv[1], "shared-code")) shared_code();
	if (!strcmp(argv[1], "workers")) workers();
	if (!strcmp(argv[1], "sparse-memfd")) sparse_memfd();
	if (!strcmp(argv[1], "tmpfs")) in_tmpfs();
	if (!strcmp(argv[1], "listing")) listing();
	if (!strcmp(argv[1], "watches")) watches();
	if (!strcmp(argv[1], "locks-in-datagrams")) queued_locks(SOCK_DGRAM);
	if (!strcmp(argv[1], "locks-in-stream")) queued_locks(SOCK_STREAM);
	if (!strcmp(argv[1], "renamed-sockets")) renamed_sockets();
	if (!strcmp(argv[1], "unreachable-sockets")) unreachable_sockets();
	finish("ok");
}
