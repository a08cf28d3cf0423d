// States in further PID, cgroup and IPC namespaces. It is a part of states.c.

static void *keep_own_id(void *unused) {
	pid_t id = gettid();
	CHECK(personality(PER_LINUX32) >= 0); // the agent must find the thread to set that
	await_checks();
	CHECK(gettid() == id && personality(0xffffffff) == PER_LINUX32);
	return NULL;
}

// The init of a nested namespace has its own /proc with a mask, a terminal, a zombie, an orphan and a thread.
static void nested_init(void) {
	CHECK(setsid() == 1 && !unshare(CLONE_NEWNS) && !mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL));
	CHECK(!mount("proc", "/proc", "proc", 0, NULL) && !mount("/dev/null", "/proc/version", NULL, MS_BIND, NULL));
	CHECK(!mount("devpts", "/dev/pts", "devpts", 0, "ptmxmode=666"));
	int terminal[2], status;
	open_terminal("/dev/pts/ptmx", terminal);
	CHECK(!ioctl(terminal[1], TIOCSCTTY, 0) && !fcntl(terminal[0], F_SETOWN, 1));
	close(creat("/console", 0600));
	CHECK(!mount("/dev/pts/0", "/console", NULL, MS_BIND, NULL));
	int controlling = open("/dev/tty", O_RDWR), stat = open("/proc/1/stat", O_RDONLY);

	pid_t zombie = fork();
	if (!zombie) _exit(7);
	pid_t leader = fork();
	if (!leader) {
		if (setsid() > 0 && !fork()) idle(NULL);
		_exit(0);
	}
	CHECK(waitpid(leader, NULL, 0) == leader);
	pthread_t thread;
	CHECK(!pthread_create(&thread, NULL, keep_own_id, NULL) && !pthread_join(thread, NULL));

	char text[8] = "";
	CHECK(getpid() == 1 && readlink("/proc/self", text, sizeof text) == 1 && *text == '1');
	CHECK(read(stat, text, 4) == 4 && !memcmp(text, "1 (s", 4) && !read(open("/proc/version", O_RDONLY), text, 1));
	CHECK(tcgetpgrp(controlling) == 1);
	CHECK(fcntl(terminal[0], F_GETOWN) == 1);
	CHECK(write(controlling, "x", 1) == 1 && read(terminal[0], text, 1) == 1);
	CHECK(getsid(leader + 1) == leader && waitpid(zombie, &status, 0) == zombie && WEXITSTATUS(status) == 7);
	pid_t next = fork();
	if (!next) _exit(0);
	CHECK(next == leader + 5); // after the orphan, the thread, and the two processes of joiner
	while (access("/joined", F_OK)) usleep(1000);
	_exit(PASSED);
}

// As for "docker exec", it has a parent outside of its namespace.
static void joiner(void) {
	pid_t id = setsid();
	if (!fork()) idle(NULL);
	await_checks();
	CHECK(getpid() == id && getsid(id + 1) == id && getppid() == 0);
	_exit(PASSED);
}

static void pid_namespace(void) {
	pid_t parent = fork();
	if (parent) return join(parent);
	CHECK(!prctl(PR_SET_NAME, "unshare") && !unshare(CLONE_NEWPID));
	pid_t init = fork_and_await();
	if (!init) prctl(PR_SET_NAME, "states"), nested_init();
	pid_t second = fork_and_await();
	if (!second) joiner();
	await_checkpoints();
	struct stat own, of_children;
	CHECK(!stat("/proc/self/ns/pid", &own) && !stat("/proc/self/ns/pid_for_children", &of_children));
	CHECK(own.st_ino != of_children.st_ino);
	join(second);
	close(creat("/joined", 0644));
	join(init);
	_exit(PASSED);
}

static void cgroup_namespace(void) {
	char command[200];
	sprintf(command, "cd /sys/fs/cgroup; cd systemd; mkdir unit && echo %d >unit/cgroup.procs", getpid());
	CHECK(!system(command) && !unshare(CLONE_NEWCGROUP) && !system("cat /proc/self/cgroup /proc/1/cgroup >/before"));
	await_checkpoints();
	CHECK(!system("cat /proc/self/cgroup /proc/1/cgroup | cmp - /before"));
}

// Each of three namespaces has a segment and a set of semaphores with the ID 0.
static void ipc_namespaces(void) {
	pid_t children[2];
	int n = 0;
	while (n < 2 && (children[n] = fork_and_await())) n++;
	if (n < 2) CHECK(!unshare(CLONE_NEWIPC));
	CHECK(shmget(1, 4096, IPC_CREAT | 0600) == 0 && semget(1, 1, IPC_CREAT | 0600) == 0);
	int *memory = shmat(0, NULL, 0);
	*memory = 10 + n;
	CHECK(!shmctl(0, IPC_RMID, NULL) && !semctl(0, 0, SETVAL, 10 + n));
	n < 2 ? await_checks() : await_checkpoints();
	CHECK(*memory == 10 + n && semctl(0, 0, GETVAL) == 10 + n);
	CHECK(!shmdt(memory) && shmat(0, NULL, 0) == MAP_FAILED);
	if (n < 2) _exit(PASSED);
	join(children[0]);
	join(children[1]);
}

static void watch_overlay(void) {
	watch_file("/merged/watched");
	await_checkpoints();
}
