// Holds zero pages in several kinds of memory, and answers each line of its input with a line:
//
//   z   clears further pages
//   c   checks all memory, and prints "ok" or the first fault
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/shm.h>
#include <sys/wait.h>
#include <unistd.h>

enum { PAGE = 4096, MIB = 1 << 20, SMALL = 64 * PAGE, LARGE = 24 * MIB };

static char *anonymous(size_t size, int flags, int value, int advice)
{
	char *p = mmap(0, size, PROT_READ | PROT_WRITE, MAP_ANONYMOUS | flags, -1, 0);
	madvise(p, size, advice);
	return memset(p, value, size);
}

static int holds(const volatile char *p, size_t size, char value)
{
	for (size_t i = 0; i < size; i += 512)
		if (p[i] != value)
			return 0;
	return 1;
}

// Huge pages at its ends may reach into a mapping.
static int is_allocated(char *p)
{
	static unsigned char resident[LARGE / PAGE];
	size_t count = 0;

	mincore(p, LARGE, resident);
	for (size_t i = 0; i < sizeof(resident); i++)
		count += resident[i] & 1;
	return count * PAGE > 4 * MIB;
}

int main(void)
{
	char *dense = anonymous(LARGE, MAP_PRIVATE, 1, MADV_DONTFORK);
	char *early = anonymous(LARGE, MAP_PRIVATE, 1, MADV_DONTFORK);
	char *late = anonymous(LARGE, MAP_PRIVATE, 2, MADV_DONTFORK);
	char *filled = anonymous(SMALL, MAP_PRIVATE, 1, MADV_DONTFORK);
	char *inherited = anonymous(2 * SMALL, MAP_PRIVATE, 3, MADV_NORMAL);
	char *shared = anonymous(SMALL, MAP_SHARED, 0, MADV_NORMAL);
	char *locked = anonymous(4 * PAGE, MAP_PRIVATE | MAP_LOCKED, 0, MADV_NORMAL);
	char *segment = memset(shmat(shmget(IPC_PRIVATE, SMALL, 0600), 0, 0), 4, SMALL);
	char *file = mmap(0, SMALL, PROT_READ | PROT_WRITE, MAP_PRIVATE, open("/proc/self/exe", O_RDONLY), 0);
	char line[8], byte;
	int ask[2], ready[2], status;

	memset(early, 0, LARGE);
	memset(filled, 0, SMALL);
	memset(file, 0, SMALL);
	if (pipe(ask) || pipe(ready))
		return 1;
	if (fork() == 0) {
		memset(inherited, 0, SMALL);
		if (write(ready[1], "", 1) != 1 || read(ask[0], &byte, 1) != 1)
			return 1;
		return !holds(inherited, SMALL, 0) || !holds(inherited + SMALL, SMALL, 3) || !holds(file, SMALL, 0);
	}
	memset(inherited + SMALL, 0, SMALL);
	if (read(ready[0], &byte, 1) != 1)
		return 1;
	dprintf(1, "ready\n");

	while (fgets(line, sizeof(line), stdin) && line[0] == 'z') {
		memset(late, 0, LARGE);
		memset(dense + LARGE / 2, 0, PAGE);
		memset(filled, 5, SMALL);
		dprintf(1, "cleared\n");
	}

#define CHECK(condition) if (!(condition)) return dprintf(1, "%s\n", #condition)
	CHECK(!is_allocated(early));
	CHECK(!is_allocated(late));
	CHECK(holds(early, LARGE, 0) && holds(late, LARGE, 0) && holds(filled, SMALL, 5));
	CHECK(holds(dense, LARGE / 2, 1) && holds(dense + LARGE / 2, PAGE, 0));
	CHECK(holds(dense + LARGE / 2 + PAGE, LARGE / 2 - PAGE, 1));
	CHECK(holds(file, SMALL, 0));
	CHECK(holds(inherited, SMALL, 3) && holds(inherited + SMALL, SMALL, 0));
	CHECK(holds(shared, SMALL, 0) && holds(locked, 4 * PAGE, 0) && holds(segment, SMALL, 4));
	CHECK(write(ask[1], "", 1) == 1 && wait(&status) > 0 && status == 0);
	return dprintf(1, "ok\n");
}
