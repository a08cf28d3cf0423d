// The states of states.c that involve several processes, or files that a restore cannot open by their paths.
#include <grp.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <sys/epoll.h>
#include <sys/prctl.h>

// The processes that stay write their IDs here.
static struct {
	_Atomic int count;
	pid_t pids[32];
} *family;

// Runs a statement in a child, which then exits.
#define IN_CHILD(statement) ({ pid_t child_ = fork(); if (child_ == 0) { statement; _exit(0); } child_; })
#define AND_WAIT(statement) waitpid(IN_CHILD(statement), NULL, 0)
#define AS_ZOMBIE(statement) waitid(P_PID, IN_CHILD(statement), &(siginfo_t){0}, WEXITED | WNOWAIT)

static void announce(void) { family->pids[family->count++] = getpid(); }

static void stay(void) {
	announce();
	while (access("/dismiss", F_OK)) usleep(100000);
}

static void await_family(int count) {
	while (family->count < count || !family->pids[count - 1]) usleep(1000);
}

// Lists the state, the parent, the group and the session of each process of the family.
static void describe_family(char *text) {
	for (int i = 0; i < family->count; i++) {
		char path[32], state;
		int parent, group, session;
		sprintf(path, "/proc/%d/stat", family->pids[i]);
		FILE *file = fopen(path, "r");
		CHECK(file && fscanf(file, "%*d %*s %c %d %d %d", &state, &parent, &group, &session) == 4 && !fclose(file));
		text += sprintf(text, "%d %d %d %d,", state == 'Z', parent, group, session);
	}
}

static int is_subreaper(void) {
	int flag;
	return prctl(PR_GET_CHILD_SUBREAPER, &flag) == 0 && flag;
}

static void start_orphans(void) {
	prctl(PR_SET_CHILD_SUBREAPER, 1);
	// Daemons of an ended session. One is in a group without a leader, and one is a zombie.
	AND_WAIT(setsid(); IN_CHILD(stay()); AS_ZOMBIE(announce()); AND_WAIT(setpgid(0, 0); IN_CHILD(stay())));
	// A background job of a shell that still runs, two levels down.
	IN_CHILD(IN_CHILD(setsid(); AND_WAIT(IN_CHILD(stay())); stay()); stay());
	// A daemon whose session leader is a zombie.
	AS_ZOMBIE(setsid(); announce(); IN_CHILD(stay()));
	// A daemon that has forked a worker before its setsid, in an ended session.
	AND_WAIT(setsid(); IN_CHILD(IN_CHILD(stay()); setsid(); stay()));
	// A process that has adopted an orphan, and is no subreaper any more.
	IN_CHILD(prctl(PR_SET_CHILD_SUBREAPER, 1); AND_WAIT(setsid(); IN_CHILD(stay())); prctl(PR_SET_CHILD_SUBREAPER, 0);
		stay(); CHECK(!is_subreaper()));
	await_family(12);
}

static const int stop_signals[] = {SIGSTOP, SIGTSTP, SIGTTIN, SIGTTOU};

static int has_stopped(pid_t job, int signal) {
	siginfo_t info;
	return waitid(P_PID, job, &info, WSTOPPED | WNOWAIT) == 0 && info.si_status == signal;
}

static void relatives(void) {
	char before[1024], after[1024];
	pid_t jobs[4];
	start_orphans();
	for (int i = 0; i < 4; i++) {
		jobs[i] = IN_CHILD(setpgid(0, 0); signal(stop_signals[i], SIG_DFL); kill(getpid(), stop_signals[i]));
		CHECK(has_stopped(jobs[i], stop_signals[i]));
	}
	describe_family(before);
	await_checkpoints();

	describe_family(after);
	CHECK(!strcmp(before, after) && is_subreaper());
	for (int i = 0; i < 4; i++) CHECK(has_stopped(jobs[i], stop_signals[i]) && !kill(jobs[i], SIGCONT));
}

static void become_user(void) {
	CHECK(!setgroups(1, (gid_t[]){77}) && !setresgid(33, 34, 33) && !setresuid(55, 56, 55));
}

// Accepts a connection of become_user, and checks its first message.
static int accept_user(int server, pid_t pid, const char *text) {
	int fd = accept(server, NULL, NULL);
	struct ucred peer;
	gid_t group;
	CHECK(!getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &(socklen_t){sizeof peer}));
	CHECK(peer.uid == 56 && peer.gid == 34 && (pid ? peer.pid == pid : kill(peer.pid, 0) < 0));
	CHECK(!getsockopt(fd, SOL_SOCKET, SO_PEERGROUPS, &group, &(socklen_t){sizeof group}) && group == 77);

	char data[16] = "";
	_Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof peer)];
	struct msghdr message = {
		.msg_iov = &(struct iovec){data, strlen(text)}, .msg_iovlen = 1,
		.msg_control = control, .msg_controllen = sizeof control,
	};
	CHECK(!setsockopt(fd, SOL_SOCKET, SO_PASSCRED, &(int){1}, sizeof(int)));
	CHECK(recvmsg(fd, &message, MSG_DONTWAIT) >= 0 && !strcmp(data, text));
	memcpy(&peer, CMSG_DATA(CMSG_FIRSTHDR(&message)), sizeof peer);
	CHECK(peer.uid == 55 && peer.gid == 33 && (!pid || peer.pid == pid));
	return fd;
}

// A client in a chroot sends a large request, and waits for the answer with epoll.
static void patient_client(const char *request, size_t size) {
	char answer[8] = "";
	int jail = open("/jail", O_PATH), queue = epoll_create(1);
	CHECK(!setgroups(1, (gid_t[]){77}) && !setresgid(33, 34, 33) && !setresuid(55, 56, 0));
	int fd = connected(SOCK_STREAM, "/run/server");
	CHECK(write(fd, "first", 5) == 5 && write(fd, request, size) == size);
	CHECK(!epoll_ctl(queue, EPOLL_CTL_ADD, fd, &(struct epoll_event){EPOLLIN}));
	CHECK(!seteuid(0) && !fchdir(jail) && !chroot("."));
	announce();
	while (epoll_wait(queue, &(struct epoll_event){0}, 1, -1) != 1) continue;
	_exit(read(fd, answer, sizeof answer) != 6 || strcmp(answer, "answer") || access("inside", F_OK));
}

static void unaccepted(void) {
	static char request[100000], received[sizeof request];
	for (int i = 0; i < sizeof request; i++) request[i] = i % 251;
	CHECK(!mkdir("/jail", 0755) && !mkdir("/jail/inside", 0755));
	umask(0);
	int server = bound(SOCK_STREAM, "/run/server"), packets = bound(SOCK_SEQPACKET, "");
	CHECK(!listen(server, 2) && !listen(packets, 2));
	pid_t patient = IN_CHILD(patient_client(request, sizeof request));
	await_family(1);
	AND_WAIT(become_user(); write(connected(SOCK_STREAM, "/run/server"), "second", 6));
	AND_WAIT(become_user(); int fd = connected(SOCK_SEQPACKET, ""); write(fd, "a", 1); write(fd, "", 0);
		write(fd, "b", 1));
	int silent = connected(SOCK_STREAM, "/run/server");
	CHECK(!chmod("/run/server", 0));
	await_checkpoints();

	int status, fd = accept_user(server, patient, "first");
	CHECK(recv(fd, received, sizeof received, MSG_WAITALL) == sizeof request);
	CHECK(!memcmp(request, received, sizeof request) && write(fd, "answer", 6) == 6);
	CHECK(waitpid(patient, &status, 0) == patient && status == 0);
	CHECK(read(accept_user(server, 0, "second"), received, 1) == 0);
	CHECK(write(silent, "c", 1) == 1 && read(accept(server, NULL, NULL), received, 9) == 1);
	CHECK(poll(&(struct pollfd){server, POLLIN}, 1, 0) == 0);
	fd = accept_user(packets, 0, "a");
	CHECK(read(fd, received, 9) == 0 && read(fd, received, 9) == 1 && received[0] == 'b');
}

static void mount_memory(const char *point) { CHECK(!mount("tmpfs", point, "tmpfs", 0, NULL)); }

// Mounts hide a directory of the root, a directory below that, and a whole mount.
static void hidden_files(void) {
	char byte;
	CHECK(!mkdir("/a", 0755) && !mkdir("/a/b", 0755) && !mkdir("/c", 0755) && !mkfifo("/a/fifo", 0644));
	mount_memory("/c");
	CHECK(!chdir("/a"));
	int files[] = {open_file("/a/file"), open_file("/a/b/file"), open_file("/c/file"), open_file("/a/fifo")};
	for (int i = 0; i < 4; i++) CHECK(write(files[i], "0123" + i, 1) == 1);
	char *mapped = mmap(NULL, 1, PROT_READ, MAP_SHARED, files[0], 0);
	CHECK(!flock(files[1], LOCK_EX));
	mount_memory("/a/b");
	mount_memory("/a");
	mount_memory("/c");
	close(open_file("/a/file"));
	await_checkpoints();

	for (int i = 0; i < 3; i++) CHECK(pread(files[i], &byte, 1, 0) == 1 && byte == '0' + i);
	CHECK(read(files[3], &byte, 1) == 1 && byte == '3');
	CHECK(pwrite(open_file("file"), "x", 1, 0) == 1 && *mapped == 'x' && read(open_file("/a/file"), &byte, 1) == 0);
	CHECK(!umount2("/a", MNT_DETACH) && !umount("/a/b"));
	CHECK(flock(open_file("/a/b/file"), LOCK_EX | LOCK_NB) < 0);
}

// Each state would make CRIU fail.
static void unrestorable(void) {
	sigset_t trap;
	sigemptyset(&trap);
	sigaddset(&trap, SIGTRAP);
	IN_CHILD(sigprocmask(SIG_BLOCK, &trap, NULL); raise(SIGTRAP); stay());
	IN_CHILD(CHECK(!unshare(CLONE_NEWTIME)); stay());
	IN_CHILD(pid_t former = getpgrp(); setpgid(0, 0); IN_CHILD(stay()); setpgid(0, former); stay());

	int master = posix_openpt(O_RDWR);
	mount_file(ptsname(master), "/terminal");
	open_file("/covered");
	mount_file("/dev/null", "/covered");
	CHECK(!mkdir("/run/part", 0755) && !mkdir("/part", 0755) && !mount("/run/part", "/part", NULL, MS_BIND, NULL));
	IN_CHILD(open_file("/part/name"); CHECK(!link("/run/part/name", "/run/other") && !unlink("/part/name")); stay());

	CHECK(!listen(bound(SOCK_STREAM, "/run/server"), 1));
	send_and_close(connected(SOCK_STREAM, "/run/server"), open_file("/sent"));
	await_family(5);
	await_checkpoints();
}

// Runs the states at once, each in a process of its own. It returns after those that have ended with "ok".
static void in_families(void (*states[])(void), int count) {
	int ready[2], status;
	CHECK(!pipe(ready));
	for (int i = 0; i < count; i++) {
		family = mmap(NULL, sizeof *family, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
		IN_CHILD(ready_pipe = ready[1]; states[i](); _exit(42));
		CHECK(read(ready[0], &status, 1) == 1);
	}
	await_checkpoints();
	int passed = 0;
	for (int i = 0; i < count; i++) passed += wait(&status) > 0 && WEXITSTATUS(status) == 42;
	close(creat("/dismiss", 0644));
	if (passed < count) _exit(0); // the state has written the result
}
