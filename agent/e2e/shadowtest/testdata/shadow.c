// shadow changes its memory in every way that a migration must follow, and compares each page with a shadow copy. It is
// written in C because a Go program cannot fork.
//
//	shadow start   run the workload; it continues until the container stops
//	shadow alone   like start, but without lasting children, with which it would share most of its mappings
//	shadow check   pause the workload, and check the pages and mappings of all its processes
//	shadow resume  continue the workload, and return when it has made some progress
//
// The content of a page is derived from random seeds. The seeds are kept in files, so a migration that loses a write to
// the memory does not lose the matching seed. Every change first checks the pages that it destroys.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <malloc.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/shm.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#define DIR "/shadow"
#define PAGE 4096L
#define MIB 256L // pages
#define WORDS (PAGE / 4 / 8) // in a quarter of a page
#define AREA ((char *)0x100000000000) // each region has 1 GiB of addresses from here on
#define FILE_PAGES (4 * MIB)
#define MOST_PAGES (128 * MIB) // of a region
#define RW (PROT_READ | PROT_WRITE)
#define COUNT(a) ((long)(sizeof(a) / sizeof(*(a))))
#define MUST(ok) ((ok) ? (void)0 : fail("line %d: %s: %s", __LINE__, #ok, strerror(errno)))

// page is the shadow of one page.
struct page {
	uint32_t seed[4]; // of each quarter; 0 stands for zeros
	uint8_t unmapped;
	uint8_t denied; // PROT_ bits that mprotect has removed
	uint8_t advice; // MADV_HUGEPAGE, MADV_NOHUGEPAGE or 0
	uint8_t freed; // after MADV_FREE the page may also be zeros
};

enum kind { PRIVATE, HEAP, FILE_COPY, SHARED, SYSV, MEMFD };

// The changes that a region allows.
enum {
	WRITE = 1 << 0, DISCARD = 1 << 1, FREE = 1 << 2, READ = 1 << 3, DIRECT = 1 << 4, THREAD = 1 << 5, CHILD = 1 << 6,
	PWRITE = 1 << 7, MOVE = 1 << 8, RESIZE = 1 << 9, REPLACE = 1 << 10, EDGES = 1 << 11, HOLES = 1 << 12,
	PROTECT = 1 << 13, ADVISE = 1 << 14, DESCEND = 1 << 15,
	CONTENT = WRITE | DISCARD | FREE | READ | DIRECT | THREAD,
	SPLITTING = EDGES | HOLES | PROTECT | ADVISE, // the kernel may keep such a region as several mappings
};

static struct region {
	const char *name;
	enum kind kind;
	long most; // pages
	int changes, flags, advice;
	int stride; // only every stride-th page is used; 0: all
	char *base;
	long pages; // 0: this process does not have the region
	int fd;
	char vmflags[128]; // at the creation
} regions[] = {
	{"dense", PRIVATE, 64 * MIB, CONTENT},
	{"huge", PRIVATE, 16 * MIB, CONTENT, 0, MADV_HUGEPAGE},
	{"sparse", PRIVATE, 128 * MIB, WRITE | DISCARD, MAP_NORESERVE, 0, 100},
	{"moving", PRIVATE, 5 * MIB, CONTENT | MOVE | RESIZE | REPLACE},
	{"moving huge", PRIVATE, 6 * MIB, WRITE | MOVE | RESIZE, 0, MADV_HUGEPAGE},
	{"growing", PRIVATE, 6 * MIB, WRITE | EDGES},
	{"pieces", PRIVATE, 6 * MIB, WRITE | DISCARD | HOLES | PROTECT | ADVISE},
	{"stack", PRIVATE, 3 * MIB, WRITE | DESCEND, MAP_GROWSDOWN},
	{"heap", HEAP, 5 * MIB, CONTENT | RESIZE},
	{"not inherited", PRIVATE, 3 * MIB, CONTENT, 0, MADV_DONTFORK},
	{"wiped", PRIVATE, 3 * MIB, CONTENT, 0, MADV_WIPEONFORK},
	{"not dumped", PRIVATE, 3 * MIB, CONTENT, 0, MADV_DONTDUMP},
	{"private file", FILE_COPY, FILE_PAGES, WRITE | DISCARD | MOVE},
	{"shared", SHARED, 12 * MIB, WRITE | DISCARD | READ | DIRECT | CHILD | MOVE},
	{"sparse shared", SHARED, 32 * MIB, WRITE | DISCARD | CHILD, 0, 0, 100},
	{"System V", SYSV, 4 * MIB, WRITE | DISCARD | READ | CHILD},
	{"memfd", MEMFD, 6 * MIB, WRITE | DISCARD | CHILD | PWRITE | MOVE},
};

// The words of the control file. A request is odd for a check and even for a resume.
enum { REQUEST, ANSWER, RELAYED, CHILD_ANSWER };

// The first process changes all regions. Its children change only their private ones. They start at the first check.
// One child stays. The other executes this program again after a while, then exits, and is replaced.
enum role { FIRST, STAYING, LEAVING, EXECUTED };

static enum role role;
static int control, private_shadow, shared_shadow, data, direct_data;
static uint64_t state;
static const char *doing = "start";
static struct page shadow[MOST_PAGES]; // loaded anew for each change or check

static void fail(const char *format, ...)
{
	int fd = open(DIR "/errors", O_WRONLY | O_CREAT | O_APPEND, 0644);
	char text[512];
	va_list args;
	va_start(args, format);
	vsnprintf(text, sizeof(text), format, args);
	va_end(args);
	dprintf(fd, "process %d (role %d), during %s: %s\n", getpid(), role, doing, text);
	_exit(1);
}

// below returns a random number in [0, n).
static long below(long n)
{
	state = state * 6364136223846793005u + 1442695040888963407u;
	return (state >> 33) % n;
}

static long least(long a, long b) { return a < b ? a : b; }
static uint32_t file_seed(long page, int quarter) { return 0x80000000 + page * 4 + quarter; }
static int is_shared(struct region *r) { return r->kind >= SHARED; }
static char *at(struct region *r, long page) { return r->base + page * PAGE; }

static void fill(char *page, int quarter, uint32_t seed)
{
	uint64_t *words = (uint64_t *)page + quarter * WORDS, step = seed * 0x9e3779b97f4a7c15u, word = 0;
	for (int i = 0; i < WORDS; i++)
		words[i] = word += step;
}

static int holds(char *page, int quarter, uint32_t seed)
{
	uint64_t *words = (uint64_t *)page + quarter * WORDS, step = seed * 0x9e3779b97f4a7c15u, word = 0, wrong = 0;
	for (int i = 0; i < WORDS; i++)
		wrong |= words[i] ^ (word += step);
	return !wrong;
}

static int shadow_file(struct region *r) { return is_shared(r) ? shared_shadow : private_shadow; }
static off_t shadow_offset(struct region *r, long page) { return ((r - regions) * MOST_PAGES + page) * sizeof(*shadow); }

static void load(struct region *r, long from, long to)
{
	ssize_t size = (to - from) * sizeof(*shadow);
	MUST(pread(shadow_file(r), shadow + from, size, shadow_offset(r, from)) == size);
}

static void store(struct region *r, long from, long to)
{
	ssize_t size = (to - from) * sizeof(*shadow);
	MUST(pwrite(shadow_file(r), shadow + from, size, shadow_offset(r, from)) == size);
}

// compare loads the shadow of the pages [from, to) and compares the pages with it.
static void compare(struct region *r, long from, long to)
{
	static unsigned char resident[MOST_PAGES];
	load(r, from, to);
	if (r->stride)
		MUST(mincore(at(r, from), (to - from) * PAGE, resident + from) == 0);
	for (long i = from; i < to; i++) {
		struct page *p = shadow + i;
		// Reading the holes of a sparse region would fill them.
		if (p->unmapped || (r->stride && !(resident[i] & 1) && !(p->seed[0] | p->seed[1] | p->seed[2] | p->seed[3])))
			continue;
		if (p->denied & PROT_READ)
			MUST(mprotect(at(r, i), PAGE, PROT_READ) == 0);
		for (int q = 0; q < 4; q++)
			if (!holds(at(r, i), q, p->seed[q]) && !(p->freed && holds(at(r, i), q, 0)))
				fail("%s: quarter %d of page %ld at %p starts with %#lx, want %#lx", r->name, q, i, at(r, i),
				     ((uint64_t *)at(r, i))[q * WORDS], p->seed[q] * 0x9e3779b97f4a7c15u);
		if (p->denied & PROT_READ)
			MUST(mprotect(at(r, i), PAGE, PROT_NONE) == 0);
	}
}

// scribble gives the writable pages in [from, to) new content: all of it, one quarter, or zeros.
static void scribble(struct region *r, long from, long to)
{
	int how = to - from > MIB ? 7 : below(8);
	for (long i = from; i < to; i++) {
		struct page *p = shadow + i;
		if (p->unmapped || p->denied || (r->stride && i % r->stride))
			continue;
		for (int q = 0; q < 4; q++)
			if (how >= 4 || how == q || p->freed)
				fill(at(r, i), q, p->seed[q] = how == 4 ? 0 : 1 + below(0x7fffffff));
		p->freed = 0;
	}
}

// reset records that the pages [from, to) have the content of a new mapping.
static void reset(struct region *r, long from, long to)
{
	for (long i = from; i < to; i++) {
		shadow[i].freed = 0;
		for (int q = 0; q < 4; q++)
			shadow[i].seed[q] = r->kind == FILE_COPY ? file_seed(i, q) : 0;
	}
}

static void forget(long from, long to, int unmapped)
{
	for (long i = from; i < to; i++)
		shadow[i] = (struct page){.unmapped = unmapped};
}

static void map_private(struct region *r, long from, long to)
{
	int flags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED | r->flags;
	MUST(mmap(at(r, from), (to - from) * PAGE, RW, flags, -1, 0) != MAP_FAILED);
	forget(from, to, 0);
}

static void unmap(struct region *r, long from, long to)
{
	MUST(munmap(at(r, from), (to - from) * PAGE) == 0);
	forget(from, to, 1);
}

static void reap(pid_t child)
{
	int status;
	MUST(waitpid(child, &status, 0) == child);
	if (status)
		fail("child %d ended with status %#x", child, status);
}

// A change gets a random range of pages whose shadow is loaded and compared. The caller stores it again.
struct range {
	struct region *r;
	long from, to;
};

static void change_write(struct range g) { scribble(g.r, g.from, g.to); }

static void change_discard(struct range g)
{
	// The kernel skips unmapped pages and reports them with ENOMEM.
	int advice = is_shared(g.r) ? MADV_REMOVE : MADV_DONTNEED;
	MUST(madvise(at(g.r, g.from), (g.to - g.from) * PAGE, advice) == 0 || (errno == ENOMEM && g.r->changes & HOLES));
	reset(g.r, g.from, g.to);
	if (below(2)) { // a read maps the zero page or the file's page
		store(g.r, g.from, g.to);
		compare(g.r, g.from, g.to);
	}
}

static void change_free(struct range g)
{
	MUST(madvise(at(g.r, g.from), (g.to - g.from) * PAGE, MADV_FREE) == 0);
	for (long i = g.from; i < g.to; i++)
		shadow[i].freed = 1;
}

static void read_from(int fd, struct range g)
{
	long pages = g.to - g.from, first = below(FILE_PAGES - pages);
	MUST(pread(fd, at(g.r, g.from), pages * PAGE, first * PAGE) == pages * PAGE);
	reset(g.r, g.from, g.to);
	for (long i = 0; i < 4 * pages; i++)
		shadow[g.from + i / 4].seed[i % 4] = file_seed(first + i / 4, i % 4);
}

static void change_read(struct range g) { read_from(data, g); }

// The device writes the pages without the page tables. MADV_FREE could drop such a write, so a normal write comes first.
static void change_direct(struct range g)
{
	for (long i = g.from; i < g.to; i++)
		if (shadow[i].freed)
			scribble(g.r, i, i + 1);
	read_from(direct_data, g);
}

static void *write_in_thread(void *g)
{
	change_write(*(struct range *)g);
	return NULL;
}

static void change_thread(struct range g)
{
	pthread_t thread;
	MUST((errno = pthread_create(&thread, NULL, write_in_thread, &g)) == 0);
	pthread_join(thread, NULL);
}

// No page table of a remaining process shows this write.
static void change_child(struct range g)
{
	pid_t child = fork();
	MUST(child >= 0);
	if (child == 0) {
		scribble(g.r, g.from, g.to);
		store(g.r, g.from, g.to);
		_exit(0);
	}
	reap(child);
	below(2); // the next child must draw other seeds
	load(g.r, g.from, g.to);
}

static void change_pwrite(struct range g)
{
	static char page[PAGE] __attribute__((aligned(8)));
	for (long i = g.from; i < g.to; i++) {
		for (int q = 0; q < 4; q++)
			fill(page, q, shadow[i].seed[q] = 1 + below(0x7fffffff));
		MUST(pwrite(g.r->fd, page, PAGE, i * PAGE) == PAGE);
	}
}

// The region alternates between two places. Half of the moves keep it aligned, so that whole page tables move.
static void change_move(struct range g)
{
	char *home = AREA + ((g.r - regions) << 30), *to = g.r->base < home + (1 << 29) ? home + (1 << 29) : home;
	to += below(2) ? below(2) << 21 : below(512) * PAGE;
	MUST(mremap(g.r->base, g.r->pages * PAGE, g.r->pages * PAGE, MREMAP_MAYMOVE | MREMAP_FIXED, to) == to);
	g.r->base = to;
}

static void resize(struct region *r, long pages)
{
	if (r->kind == HEAP)
		MUST(syscall(SYS_brk, at(r, pages)) == (long)at(r, pages));
	else if (mremap(r->base, r->pages * PAGE, pages * PAGE, 0) != r->base)
		fail("%s: mremap cannot resize %ld pages to %ld: %s", r->name, r->pages, pages, strerror(errno));
	r->pages = pages;
}

static void change_resize(struct range g)
{
	long old = g.r->pages, pages = g.r->most - below(MIB);
	if (pages < old)
		compare(g.r, pages, old);
	resize(g.r, pages);
	if (pages > old) {
		forget(old, pages, 0);
		scribble(g.r, old + below(pages - old), pages);
		store(g.r, old, pages);
	}
}

// A new mapping has the bounds of the old one, and leaves some of its pages untouched.
static void change_replace(struct range g)
{
	if (below(8))
		return;
	compare(g.r, 0, g.r->pages);
	map_private(g.r, 0, g.r->pages);
	scribble(g.r, below(MIB), g.r->pages - below(MIB));
	store(g.r, 0, g.r->pages);
}

// The lower or the upper bound moves.
static void change_edges(struct range g)
{
	int upper = below(2);
	long from = upper ? g.r->pages - MIB : 0, to = from + MIB, bound = from + below(MIB);
	compare(g.r, from, to);
	for (long i = from, end; i < to; i = end) {
		int wanted = (i < bound) == upper;
		for (end = i + 1; end < to && end != bound && shadow[end].unmapped == shadow[i].unmapped;)
			end++;
		if (wanted && shadow[i].unmapped) {
			map_private(g.r, i, end);
			scribble(g.r, i, end);
		} else if (!wanted) {
			unmap(g.r, i, end);
		}
	}
	store(g.r, from, to);
}

// The kernel extends a stack to the page that is touched.
static void change_descend(struct range g)
{
	long bound = 1 + below(MIB);
	compare(g.r, 0, MIB + 1);
	unmap(g.r, 0, bound);
	for (long i = bound; i <= MIB; i++)
		shadow[i].unmapped = 0;
	*(volatile char *)at(g.r, bound);
	scribble(g.r, bound, least(bound + 16, MIB));
	store(g.r, 0, MIB + 1);
}

static void change_holes(struct range g)
{
	if (below(4) == 0) {
		unmap(g.r, g.from, g.to);
		return;
	}
	map_private(g.r, g.from, g.to);
	scribble(g.r, g.from + below(g.to - g.from), g.to);
}

static void change_protect(struct range g)
{
	int denied = (int[]){0, 0, PROT_WRITE, RW}[below(4)];
	scribble(g.r, g.from, g.to);
	for (long i = g.from; i < g.to; i++)
		if (!shadow[i].unmapped)
			MUST(mprotect(at(g.r, i), PAGE, RW & ~(shadow[i].denied = denied)) == 0);
}

static void change_advise(struct range g)
{
	int advice = below(2) ? MADV_HUGEPAGE : MADV_NOHUGEPAGE;
	MUST(madvise(at(g.r, g.from), (g.to - g.from) * PAGE, advice) == 0 || errno == ENOMEM);
	for (long i = g.from; i < g.to; i++)
		shadow[i].advice = advice;
}

// changes is in the order of the bits.
static const struct {
	const char *name;
	void (*apply)(struct range);
} changes[] = {
	{"a write", change_write}, {"a discard", change_discard}, {"MADV_FREE", change_free}, {"a read", change_read},
	{"a direct read", change_direct}, {"a thread's write", change_thread}, {"a child's write", change_child},
	{"pwrite", change_pwrite}, {"a move", change_move}, {"a resize", change_resize}, {"a new mapping", change_replace},
	{"a change of bounds", change_edges}, {"a change of holes", change_holes}, {"mprotect", change_protect},
	{"madvise", change_advise}, {"a change of the stack", change_descend},
};

static void step(void)
{
	struct region *r;
	long change;
	do {
		r = regions + below(COUNT(regions));
		change = below(2) ? 0 : below(COUNT(changes));
	} while (!r->pages || (is_shared(r) && role != FIRST) || !(r->changes & 1 << change));
	long from = below(r->pages);
	if (r->stride)
		from -= from % r->stride;
	struct range g = {r, from, least(from + 1 + below(1 << change & (DIRECT | SPLITTING) ? 128 : 12), r->pages)};
	doing = changes[change].name;
	compare(r, g.from, g.to);
	changes[change].apply(g);
	store(r, g.from, g.to);
}

// mapping is an entry of /proc/self/smaps.
struct mapping {
	char *start, *end;
	char flags[128];
};

static struct mapping mappings[8192];
static long mapping_count;

static void read_mappings(void)
{
	FILE *f = fopen("/proc/self/smaps", "r");
	MUST(f);
	struct mapping *m = mappings;
	for (char line[512]; fgets(line, sizeof(line), f);) {
		void *start, *end;
		if (sscanf(line, "VmFlags:%127[^\n]", m->flags) == 1)
			MUST(++m < mappings + COUNT(mappings));
		else if (strchr(line, '-') && sscanf(line, "%p-%p", &start, &end) == 2)
			m->start = start, m->end = end;
	}
	mapping_count = m - mappings;
	fclose(f);
}

static struct mapping *mapping_at(char *address)
{
	static struct mapping *last = mappings;
	if (last < mappings + mapping_count && last->start <= address && address < last->end)
		return last;
	for (struct mapping *m = mappings; m < mappings + mapping_count; m++)
		if (m->start <= address && address < m->end)
			return last = m;
	return NULL;
}

// wanted reports whether a page must have a flag of VmFlags, or returns -1 if that is open.
static int wanted(struct region *r, struct page *p, const char *flag)
{
	if (!strcmp(flag, "rd") || !strcmp(flag, "wr"))
		return !(p->denied & (flag[0] == 'r' ? PROT_READ : PROT_WRITE));
	if (p->advice && (!strcmp(flag, "hg") || !strcmp(flag, "nh")))
		return p->advice == (flag[0] == 'h' ? MADV_HUGEPAGE : MADV_NOHUGEPAGE);
	// Whether a mapping without write access is accounted depends on its history. The test itself waits for the end of
	// write tracking, which sets the other two.
	if ((p->denied && !strcmp(flag, "ac")) || !strcmp(flag, "sd") || !strcmp(flag, "uw"))
		return -1;
	return strstr(r->vmflags, flag) != NULL;
}

// check_mappings needs the shadow of the whole region.
static void check_mappings(struct region *r)
{
	struct mapping *first = NULL, *previous = NULL;
	for (long i = 0; i < r->pages; i++) {
		struct page *p = shadow + i;
		struct mapping *m = mapping_at(at(r, i));
		if ((m == NULL) != p->unmapped)
			fail("%s: page %ld at %p is %s", r->name, i, at(r, i), m ? "mapped" : "not mapped");
		if (!m || (m == previous && p->denied == p[-1].denied && p->advice == p[-1].advice))
			continue;
		if (first && !(r->changes & SPLITTING) && r->kind != HEAP) // brk adds a mapping after a fork
			fail("%s: the mapping is split at %p", r->name, m->start);
		first = first ? first : m;
		previous = m;
		char all[300];
		snprintf(all, sizeof(all), "rd wr hg nh %s %s", r->vmflags, m->flags);
		for (char *flag = strtok(all, " "); flag; flag = strtok(NULL, " "))
			if (wanted(r, p, flag) == !strstr(m->flags, flag))
				fail("%s: the flag %s is wrong at %p:%s", r->name, flag, at(r, i), m->flags);
	}
	if ((r->kind != HEAP && mapping_at(r->base - PAGE)) || mapping_at(at(r, r->pages)))
		fail("%s: the mapping exceeds its bounds", r->name);
	if (!(r->changes & (SPLITTING | DESCEND))) {
		resize(r, r->pages + 1);
		resize(r, r->pages - 1);
	}
}

// foreign_bytes returns the size of the mappings that are not regions.
static long foreign_bytes(void)
{
	long sum = 0;
	for (struct mapping *m = mappings; m < mappings + mapping_count; m++)
		if (m->start < AREA || m->start >= AREA + (COUNT(regions) << 30))
			sum += m->end - m->start;
	return sum;
}

static long foreign_at_start;

static void check(int with_shared)
{
	doing = "the check";
	read_mappings();
	if (foreign_bytes() > foreign_at_start + (4 << 20)) // the margin is for the stacks
		fail("other mappings have grown from %ld to %ld bytes", foreign_at_start, foreign_bytes());
	for (struct region *r = regions; r < regions + COUNT(regions); r++)
		if (r->pages && (with_shared || !is_shared(r))) {
			compare(r, 0, r->pages);
			check_mappings(r);
		}
}

static void create(struct region *r, long pages)
{
	long size = pages * PAGE;
	r->base = AREA + ((r - regions) << 30);
	r->pages = r->most = pages;
	switch (r->kind) {
	case PRIVATE:
		map_private(r, 0, pages);
		break;
	case HEAP:
		r->base = (char *)((syscall(SYS_brk, 0) + PAGE - 1) & -PAGE);
		resize(r, pages);
		break;
	case FILE_COPY:
		MUST(mmap(r->base, size, RW, MAP_PRIVATE | MAP_FIXED, data, 0) == r->base);
		break;
	case SHARED:
		MUST(mmap(r->base, size, RW, MAP_SHARED | MAP_ANONYMOUS | MAP_FIXED, -1, 0) == r->base);
		break;
	case SYSV:
		MUST(shmat(shmget(IPC_PRIVATE, size, 0600), r->base, 0) == r->base);
		break;
	case MEMFD:
		MUST(ftruncate(r->fd = memfd_create("shadow", MFD_CLOEXEC), size) == 0);
		MUST(mmap(r->base, size, RW, MAP_SHARED | MAP_FIXED, r->fd, 0) == r->base);
	}
	MUST(madvise(r->base, size, r->advice) == 0);
	forget(0, pages, 0);
	reset(r, 0, pages);
	scribble(r, 0, r->kind == FILE_COPY ? pages / 2 : pages);
	store(r, 0, pages);
	read_mappings();
	strcpy(r->vmflags, mapping_at(r->base)->flags);
}

static int open_file(const char *name, int flags)
{
	char path[64];
	snprintf(path, sizeof(path), DIR "/%s", name);
	int fd = open(path, O_CREAT | O_CLOEXEC | flags, 0644);
	MUST(fd >= 0);
	return fd;
}

static int open_private_shadow(void) { return open_file((char *[]){"first", "staying", "leaving", "leaving"}[role], O_RDWR); }

static int get(int word)
{
	int value = 0;
	MUST(pread(control, &value, sizeof(value), word * sizeof(value)) >= 0);
	return value;
}

static void set(int word, int value) { MUST(pwrite(control, &value, sizeof(value), word * sizeof(value)) > 0); }

// namespace_id changes with a migration, because the source's namespace exists while the target creates its own.
static ino_t namespace_id(void)
{
	struct stat s;
	MUST(stat("/proc/self/ns/pid", &s) == 0);
	return s.st_ino;
}

static void run_child(void)
{
	ino_t born = namespace_id();
	compare(regions, MIB, 2 * MIB);
	scribble(regions, MIB, 2 * MIB);
	store(regions, MIB, 2 * MIB);
	for (long left = 50 + below(100); role == STAYING || left > 0; usleep(5000)) {
		int request = get(RELAYED);
		if (request % 2 == 0) {
			step();
			left--;
		} else if (get(CHILD_ANSWER + (role != STAYING)) != request) {
			check(1);
			set(CHILD_ANSWER + (role != STAYING), request);
		}
	}
	if (namespace_id() != born)
		check(0);
	if (role == LEAVING)
		MUST(execl("/proc/self/exe", "shadow", "executed", NULL) == 0);
	_exit(0);
}

// spawn starts a child with its own copy of the private shadow.
static pid_t spawn(enum role as)
{
	doing = "a fork";
	role = as;
	int copy = open_private_shadow(), own = private_shadow;
	role = FIRST;
	for (struct region *r = regions; r < regions + COUNT(regions); r++)
		if (!is_shared(r)) {
			load(r, 0, r->pages);
			if (r->advice == MADV_WIPEONFORK)
				reset(r, 0, r->pages);
			private_shadow = copy;
			store(r, 0, r->pages);
			private_shadow = own;
		}
	pid_t child = fork();
	MUST(child >= 0);
	close(child ? copy : own);
	if (child)
		return child;
	role = as, private_shadow = copy, state += getpid();
	for (struct region *r = regions; r < regions + COUNT(regions); r++)
		if (r->advice == MADV_DONTFORK)
			r->pages = 0;
	run_child();
	return 0;
}

// ended reaps a child that has exited.
static int ended(pid_t child)
{
	siginfo_t info = {0};
	MUST(waitid(P_PID, child, &info, WEXITED | WNOHANG | WNOWAIT) == 0);
	if (info.si_pid)
		reap(child);
	return info.si_pid != 0;
}

static void run_first(int alone)
{
	pid_t children[2] = {0};
	for (long steps = 0, checked = 0;; usleep(2000)) {
		int request = get(REQUEST);
		set(RELAYED, request);
		for (int i = 0; i < 2; i++)
			if (children[i] && ended(children[i]))
				children[i] = 0;
		if (request % 2 == 0) {
			if (children[0] && !children[1])
				children[1] = spawn(LEAVING);
			step();
			if (++steps >= 100)
				set(ANSWER, request);
		} else if (checked != request) {
			check(1);
			checked = request, steps = 0;
			// A restore shares pages only between mappings with equal bounds. That holds during the first pause.
			if (alone)
				set(ANSWER, request);
			else if (!children[0])
				children[0] = spawn(STAYING);
		} else if (get(CHILD_ANSWER) == request && (!children[1] || get(CHILD_ANSWER + 1) == request)) {
			set(ANSWER, request);
		}
	}
}

static void write_data(void)
{
	static char page[PAGE] __attribute__((aligned(8)));
	int fd = open_file("data", O_WRONLY);
	for (long i = 0; i < FILE_PAGES; i++) {
		for (int q = 0; q < 4; q++)
			fill(page, q, file_seed(i, q));
		MUST(write(fd, page, PAGE) == PAGE);
	}
	MUST(fsync(fd) == 0 && close(fd) == 0);
}

// ask makes a request and waits for its answer. It prints the workload's errors instead if there are any.
static int ask(int pause)
{
	int request = get(REQUEST) + 1;
	request += request % 2 != pause;
	set(REQUEST, request);
	for (int i = 0; i < 20000; i++, usleep(10000)) {
		if (access(DIR "/errors", F_OK) == 0)
			return usleep(100000), system("cat " DIR "/errors >&2"), 1;
		if (get(ANSWER) == request)
			return 0;
	}
	fprintf(stderr, "the workload does not answer\n");
	return 1;
}

int main(int argc, char **argv)
{
	const char *command = argc == 2 ? argv[1] : "";
	mallopt(M_MMAP_THRESHOLD, 0); // the heap is a region, so malloc must not use it
	mallopt(M_TRIM_THRESHOLD, -1);
	mkdir(DIR, 0755);
	control = open_file("control", O_RDWR);
	if (!strcmp(command, "check") || !strcmp(command, "resume"))
		return ask(command[0] == 'c');
	role = strcmp(command, "executed") ? FIRST : EXECUTED;
	state = getpid() + namespace_id();
	if (role == FIRST) {
		MUST(!strcmp(command, "start") || !strcmp(command, "alone"));
		write_data();
	}
	data = open_file("data", O_RDONLY);
	direct_data = open_file("data", O_RDONLY | O_DIRECT);
	private_shadow = open_private_shadow();
	shared_shadow = open_file("shared", O_RDWR);
	// After the exec, the same PID has other content at the same addresses.
	for (struct region *r = regions; r < regions + COUNT(regions); r++)
		if (role == FIRST || (!is_shared(r) && r - regions < 4))
			create(r, role == FIRST ? r->most : 3 * MIB);
	change_thread((struct range){regions, 0, 0}); // the C library keeps the thread's stack
	read_mappings();
	foreign_at_start = foreign_bytes();
	if (role == FIRST)
		run_first(!strcmp(command, "alone"));
	run_child();
}
