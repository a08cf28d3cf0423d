// States of single descriptors, threads and segments. It is a part of states.c.
#include <netinet/udp.h>

static void paths(void) {
	CHECK(!mkfifo("/fifo", 0600));
	int fifo = open("/fifo", O_PATH), device = open("/dev/tty", O_PATH), ends = open("/fifo", O_RDWR);
	CHECK(write(ends, "x", 1) == 1);
	await_checkpoints();
	struct stat st;
	CHECK(!fstat(fifo, &st) && S_ISFIFO(st.st_mode) && fcntl(fifo, F_GETFL) & O_PATH);
	CHECK(!fstat(device, &st) && S_ISCHR(st.st_mode) && fcntl(device, F_GETFL) & O_PATH);
	CHECK(read(ends, &st, sizeof st) == 1);
}

static void open_terminal(const char *multiplexer, int ends[2]) {
	ends[0] = open(multiplexer, O_RDWR | O_NOCTTY);
	CHECK(!unlockpt(ends[0]));
	CHECK((ends[1] = ioctl(ends[0], TIOCGPTPEER, O_RDWR | O_NOCTTY)) >= 0);
}

// Each kind of file sends a signal that names its descriptor.
static void signal_driven(void) {
	enum { TERMINAL, FIFO, PIPE, SOCKET, WATCH, KINDS };
	int ends[KINDS][2];
	open_terminal("/dev/ptmx", ends[TERMINAL]);
	CHECK(!mkfifo("/fifo", 0600) && !pipe(ends[PIPE]) && !socketpair(AF_UNIX, SOCK_STREAM, 0, ends[SOCKET]));
	ends[FIFO][0] = open("/fifo", O_RDONLY | O_NONBLOCK);
	ends[FIFO][1] = open("/fifo", O_WRONLY);
	ends[WATCH][0] = inotify_init();
	ends[WATCH][1] = creat("/watched", 0600);
	CHECK(inotify_add_watch(ends[WATCH][0], "/watched", IN_MODIFY) > 0);
	sigset_t signals;
	sigemptyset(&signals);
	sigaddset(&signals, SIGRTMIN);
	sigprocmask(SIG_BLOCK, &signals, NULL);
	for (int i = 0; i < KINDS; i++) {
		int fd = dup2(ends[i][0], 50 + i);
		close(ends[i][0]);
		CHECK(!fcntl(fd, F_SETOWN, getpid()) && !fcntl(fd, F_SETSIG, SIGRTMIN) && !fcntl(fd, F_SETFL, O_ASYNC));
	}
	await_checkpoints();
	for (int i = 0; i < KINDS; i++) {
		siginfo_t info;
		while (sigtimedwait(&signals, &info, &(struct timespec){0}) > 0) continue;
		CHECK(write(ends[i][1], "x", 1) == 1);
		CHECK(sigtimedwait(&signals, &info, &(struct timespec){20}) == SIGRTMIN);
		CHECK(info.si_fd == 50 + i);
	}
}

// Both terminals have the number 0.
static void two_devpts(void) {
	int ends[2][2];
	CHECK(!mkdir("/pts", 0755) && !mount("devpts", "/pts", "devpts", 0, "ptmxmode=666"));
	for (int i = 0; i < 2; i++) {
		open_terminal(i ? "/pts/ptmx" : "/dev/ptmx", ends[i]);
		CHECK(!ioctl(ends[i][0], TIOCSWINSZ, &(struct winsize){10 + i, 80}));
	}
	await_checkpoints();
	for (int i = 0; i < 2; i++) {
		struct winsize size;
		char line[4];
		CHECK(!ioctl(ends[i][1], TIOCGWINSZ, &size) && size.ws_row == 10 + i);
		CHECK(dprintf(ends[i][0], "%d\n", i) == 2 && read(ends[i][1], line, sizeof line) == 2 && *line == '0' + i);
	}
}

static void netlink_ack(void) {
	int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_NONBLOCK, NETLINK_ROUTE);
	struct nlmsghdr request = {sizeof request, NLMSG_NOOP, NLM_F_REQUEST | NLM_F_ACK, 77};
	struct {
		struct nlmsghdr header;
		struct nlmsgerr result;
	} ack;
	CHECK(write(fd, &request, sizeof request) == sizeof request);
	await_checkpoints();
	CHECK(read(fd, &ack, sizeof ack) == sizeof ack && ack.header.nlmsg_seq == 77 && !ack.result.error);
	CHECK(read(fd, &ack, sizeof ack) < 0);
}

static void idle_cork(void) {
	int udp = socket(AF_INET, SOCK_DGRAM, 0), corked = 0;
	CHECK(!set_int(udp, SOL_UDP, UDP_CORK, 1));
	await_checkpoints();
	CHECK(!getsockopt(udp, SOL_UDP, UDP_CORK, &corked, &(socklen_t){sizeof corked}) && corked);
}

static void *with_personality(void *unused) {
	CHECK(personality(PER_LINUX32 | UNAME26) >= 0);
	await_checkpoints();
	CHECK(personality(0xffffffff) == (PER_LINUX32 | UNAME26));
	return NULL;
}

static void personalities(void) {
	pthread_t thread;
	CHECK(personality(PER_LINUX32) >= 0 && !pthread_create(&thread, NULL, with_personality, NULL));
	CHECK(!pthread_join(thread, NULL) && personality(0xffffffff) == PER_LINUX32);
}

static void removed_segment(void) {
	int id = shmget(IPC_PRIVATE, 4096, 0600);
	char *memory = shmat(id, NULL, 0);
	CHECK(memory != MAP_FAILED && !shmctl(id, IPC_RMID, NULL));
	*memory = 'm';
	await_checkpoints();
	CHECK(*memory == 'm' && !shmdt(memory) && shmctl(id, IPC_STAT, &(struct shmid_ds){0}) < 0);
}
