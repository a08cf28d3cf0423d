/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/*
 * Restores memory that the agent has written into this process while it waited for its request.
 *
 * Private memory is staged in huge pages. Each fork passes on only the pages of the child's subtree, and the restorer
 * moves them into the ordinary mappings with UFFDIO_MOVE. Shared memory is staged in memfds, which replace new ones.
 *
 * The images are always complete. One list of runs decides both which pages are not read from the images and which are
 * moved, so a page is either read or moved, or the restore fails.
 */
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "types.h"
#include "common/compiler.h"
#include "linux/userfaultfd.h"
#include "fdstore.h"
#include "image.h"
#include "log.h"
#include "memfd.h"
#include "pagemap.h"
#include "pstree.h"
#include "rst-malloc.h"
#include "rst_info.h"
#include "vma.h"
#include "xmalloc.h"
#include "vz-stage.h"

#define SEGMENTS     8
#define CONTROL_SIZE (1UL << 30)
#define MAGIC	     0x3165676174737a76 /* "vzstage1" */

/* CRIU dumps anonymous shared memory as a memfd with this name, and a restored one keeps it. */
#define ANONYMOUS_NAME "/dev/zero"

/* The agent reads magic and fds. It writes runs, and then count. */
static struct control {
	uint64_t magic;
	int32_t fds[SEGMENTS];
	uint64_t count;
	struct vz_run runs[];
} * control;

static bool enabled;

/* Sorted by area, owner and address. */
static struct vz_run *runs;
static size_t nr_runs;

/* Whole huge pages of the private area that belong to one process. */
static struct holding {
	struct pstree_item *item;
	unsigned long start, end;
} * holdings;
static size_t nr_holdings;

/* Indexed by area. All processes of the restore share this table. */
static struct segment {
	uint64_t shmid;
	int stored; /* the ID in the fdstore */
	bool offered, taken;
} * segments;

/* The area of the memfd that this process has just taken, or 0. */
static int taken_area;

static bool can_move(void)
{
	struct uffdio_api api = { .api = UFFD_API, .features = VZ_UFFD_FEATURE_MOVE };
	int fd = syscall(SYS_userfaultfd, O_CLOEXEC | VZ_UFFD_USER_MODE_ONLY);
	bool ok = fd >= 0 && ioctl(fd, UFFDIO_API, &api) == 0;

	if (fd >= 0)
		close(fd);
	return ok;
}

static bool reserve(unsigned long at, unsigned long size, int flags, int fd)
{
	void *got = mmap((void *)at, size, PROT_READ | PROT_WRITE, flags | MAP_NORESERVE, fd, 0);

	if (got == (void *)at && !madvise(got, size, MADV_DONTFORK) && !madvise(got, size, MADV_DONTDUMP))
		return true;
	if (got != MAP_FAILED)
		munmap(got, size);
	return false;
}

/* After a failure the agent finds no magic, or no descriptor, and stages nothing there. */
__attribute__((constructor)) static void reserve_areas(void)
{
	const int private = MAP_PRIVATE | MAP_ANONYMOUS;

	enabled = getenv("VZ_STAGE") != NULL;
	unsetenv("VZ_STAGE");
	if (!enabled || sysconf(_SC_PAGESIZE) != 4096 || !can_move())
		return;
	if (!reserve(VZ_AREA(0), VZ_AREA_SIZE, private, -1) || !reserve(VZ_CONTROL, CONTROL_SIZE, private, -1))
		return;
	madvise((void *)VZ_AREA(0), VZ_AREA_SIZE, MADV_HUGEPAGE); /* small pages are only slower */
	control = (void *)VZ_CONTROL;
	madvise(control, CONTROL_SIZE, MADV_NOHUGEPAGE);
	for (int i = 0; i < SEGMENTS; i++) {
		int fd = memfd_create(ANONYMOUS_NAME, MFD_CLOEXEC);

		if (fd >= 0 && !reserve(VZ_AREA(i + 1), VZ_AREA_SIZE, MAP_SHARED, fd)) {
			close(fd);
			fd = -1;
		}
		control->fds[i] = fd;
	}
	control->magic = MAGIC;
}

static int order(uint64_t a, uint64_t b)
{
	return (a > b) - (a < b);
}

static int by_address(const void *left, const void *right)
{
	const struct vz_run *a = left, *b = right;

	return order(a->area, b->area) ?: order(a->owner, b->owner) ?:
								      order(a->address, b->address);
}

static int by_start(const void *a, const void *b)
{
	return order(((const struct holding *)a)->start, ((const struct holding *)b)->start);
}

/* Returns the first run of an owner that ends after address, or NULL. */
static struct vz_run *find(uint64_t area, uint64_t owner, uint64_t address)
{
	size_t low = 0, high = nr_runs;

	while (low < high) {
		size_t middle = (low + high) / 2;
		struct vz_run *r = &runs[middle];
		uint64_t last = r->address + r->length - 1;
		int position = order(r->area, area) ?: order(r->owner, owner) ?:
										order(last, address);

		if (position < 0)
			low = middle + 1;
		else
			high = middle;
	}
	return low < nr_runs && runs[low].area == area && runs[low].owner == owner ? &runs[low] : NULL;
}

/* Reports whether the page at address is staged, and shortens length to the pages for which the answer is the same. */
static bool covers(uint64_t area, uint64_t owner, unsigned long address, unsigned long *length)
{
	struct vz_run *r = find(area, owner, address);
	bool staged = r && r->address <= address;

	if (r)
		*length = min_t(unsigned long, *length, r->address + (staged ? r->length : 0) - address);
	return staged;
}

bool vz_stage_covers(int pid, unsigned long address, unsigned long *length)
{
	return covers(0, pid, address, length);
}

/* These return the bounds of the huge pages that contain a run of private memory. */
static unsigned long huge_start(struct vz_run *r)
{
	return VZ_AREA(0) + round_down(r->source, VZ_HUGE);
}

static unsigned long huge_end(struct vz_run *r)
{
	return VZ_AREA(0) + round_up(r->source + r->length, VZ_HUGE);
}

/* Lists the huge pages that the runs need, and frees the rest of the private area. */
static int hold(void)
{
	unsigned long end = VZ_AREA(0);
	size_t n = 0;

	xfree(holdings);
	holdings = xmalloc((nr_runs + 1) * sizeof(*holdings));
	if (!holdings)
		return -1;
	for (struct vz_run *r = runs; r < runs + nr_runs && r->area == 0; r++) {
		struct pid *pid = pstree_pid_by_virt(r->owner);

		if (!pid || pid->state == TASK_THREAD)
			continue;
		holdings[n].item = pid->item;
		holdings[n].start = huge_start(r);
		holdings[n].end = huge_end(r);
		n++;
	}
	qsort(holdings, n, sizeof(*holdings), by_start);
	nr_holdings = 0;
	for (struct holding *h = holdings; h < holdings + n; h++) {
		if (h->start > end && munmap((void *)end, h->start - end))
			goto failed;
		if (nr_holdings && h->start <= end && holdings[nr_holdings - 1].item == h->item) {
			end = max(end, h->end);
			holdings[nr_holdings - 1].end = end;
		} else if (h->start >= end) {
			end = h->end;
			holdings[nr_holdings++] = *h;
		} else {
			pr_err("Two processes have the same staged page\n");
			return -1;
		}
	}
	if (end == VZ_AREA(1) || !munmap((void *)end, VZ_AREA(1) - end))
		return 0;
failed:
	pr_perror("Can't free staged memory");
	return -1;
}

/*
 * Takes over the agent's runs, in CRIU's first process. The memfds stay mapped there, because unmapping them would add
 * to the downtime.
 */
int vz_stage_begin(void)
{
	if (!control)
		return 0;
	nr_runs = control->count;
	runs = xmalloc((nr_runs + 1) * sizeof(*runs));
	segments = shmalloc((SEGMENTS + 1) * sizeof(*segments));
	if (!runs || !segments)
		return -1;
	memcpy(runs, control->runs, nr_runs * sizeof(*runs));
	memset(segments, 0, (SEGMENTS + 1) * sizeof(*segments));
	qsort(runs, nr_runs, sizeof(*runs), by_address);
	for (struct vz_run *r = runs; r < runs + nr_runs; r++) {
		if (r->area == 0 || segments[r->area].offered)
			continue;
		segments[r->area].shmid = r->owner;
		segments[r->area].offered = true;
		segments[r->area].stored = fdstore_add(control->fds[r->area - 1]);
		if (segments[r->area].stored < 0)
			return -1;
	}
	for (int i = 0; i < SEGMENTS; i++) {
		if (control->fds[i] < 0)
			continue;
		if (!segments[i + 1].offered && ftruncate(control->fds[i], 0)) {
			pr_perror("Can't free staged shared memory");
			return -1;
		}
		close(control->fds[i]);
	}
	return hold();
}

/* Reports whether the restorer creates the mapping empty and with the access rights that UFFDIO_MOVE requires. */
static bool accepts_pages(struct vma_area *vma)
{
	return !vma->pvma && (vma->e->status & ~VMA_AREA_HEAP) == (VMA_AREA_REGULAR | VMA_ANON_PRIVATE) &&
	       (vma->e->flags & ~MAP_NORESERVE) == (MAP_PRIVATE | MAP_ANONYMOUS) &&
	       vma->e->prot == (PROT_READ | PROT_WRITE);
}

static bool overlaps_area(struct pstree_item *item)
{
	struct vma_area *vma;

	list_for_each_entry(vma, &rsti(item)->vmas.h, list) {
		if (vma->e->start < VZ_AREA(1) && vma->e->end > VZ_AREA(0))
			return true;
	}
	return false;
}

/* Stores the parts of a process's runs that lie in one mapping, and returns their number. */
static size_t cut_runs(int pid, struct vma_area *vma, struct vz_run *parts)
{
	uint64_t at = vma->e->start, end = vma->e->end;
	size_t n = 0;

	while (at < end) {
		struct vz_run *r = find(0, pid, at);
		uint64_t from;

		if (!r || r->address >= end)
			break;
		from = max(at, r->address);
		at = min(end, r->address + r->length);
		parts[n++] = (struct vz_run){
			.owner = r->owner,
			.address = from,
			.source = r->source + (from - r->address),
			.length = at - from,
			.vma_start = vma->e->start,
			.vma_end = end,
		};
	}
	return n;
}

/*
 * Cuts the runs to the mappings that can take them. It runs in the container's init, as soon as CRIU knows which
 * mappings are shared since a fork. The other pages are freed before CRIU reads any private memory.
 */
int vz_stage_select(void)
{
	struct pstree_item *item;
	struct vz_run *selected;
	size_t n = 0, room = nr_runs;

	if (!nr_runs)
		return 0;
	for_each_pstree_item(item)
		room += rsti(item)->vmas.nr;
	selected = xmalloc(room * sizeof(*selected));
	if (!selected)
		return -1;
	for_each_pstree_item(item) {
		struct vma_area *vma;
		uint64_t end = 0;

		if (!rsti(item)->vmas.nr || !find(0, vpid(item), 0) || overlaps_area(item))
			continue;
		list_for_each_entry(vma, &rsti(item)->vmas.h, list) {
			if (!accepts_pages(vma) || vma->e->start < end)
				continue;
			end = vma->e->end;
			n += cut_runs(vpid(item), vma, selected + n);
		}
	}
	for (struct vz_run *r = runs; r < runs + nr_runs; r++) {
		if (r->area)
			selected[n++] = *r;
	}
	xfree(runs);
	runs = selected;
	nr_runs = n;
	qsort(runs, nr_runs, sizeof(*runs), by_address);
	return hold();
}

static bool in_subtree(struct pstree_item *item, struct pstree_item *top)
{
	while (item && item != top)
		item = item->parent;
	return item != NULL;
}

static int advise(struct pstree_item *top, int advice)
{
	for (struct holding *h = holdings; h < holdings + nr_holdings; h++) {
		if (in_subtree(h->item, top) && madvise((void *)h->start, h->end - h->start, advice)) {
			pr_perror("Can't pass on staged memory");
			return -1;
		}
	}
	return 0;
}

int vz_stage_before_fork(struct pstree_item *child)
{
	return advise(child, MADV_DOFORK);
}

/* Only a page that one process maps can be moved without a copy. All forks end before any restorer starts. */
void vz_stage_after_fork(struct pstree_item *child)
{
	for (struct holding *h = holdings; h < holdings + nr_holdings; h++) {
		if (in_subtree(h->item, child))
			munmap((void *)h->start, h->end - h->start); /* after a failure, the restorer unmaps it */
	}
}

int vz_stage_forked(struct pstree_item *self)
{
	return advise(self, MADV_DONTFORK);
}

int vz_stage_prepare(int pid, struct vz_stage_args *args)
{
	*args = (struct vz_stage_args){ .runs = (void *)rst_mem_align_cpos(RM_PRIVATE), .populate = enabled };
	for (struct vz_run *r = find(0, pid, 0); r; r = find(0, pid, r->address + r->length)) {
		struct vz_run *copy = rst_mem_alloc(sizeof(*copy), RM_PRIVATE);
		unsigned long start = huge_start(r);

		if (!copy)
			return -1;
		*copy = *r;
		args->start = args->count ? min(args->start, start) : start;
		args->count++;
		args->end = max(args->end, huge_end(r));
	}
	return 0;
}

/* Returns the area with staged shared memory that no process has taken, or 0. */
static int offered(unsigned long shmid)
{
	for (int area = 1; segments && area <= SEGMENTS; area++) {
		if (segments[area].offered && !segments[area].taken && segments[area].shmid == shmid)
			return area;
	}
	return 0;
}

/* Replaces memfd_create. The name and flags of a memfd cannot change, so a staged one fits only anonymous memory. */
int vz_stage_memfd(unsigned long shmid, unsigned long size, const char *name, unsigned int flags)
{
	bool is_anonymous = size && !strcmp(name, ANONYMOUS_NAME) && !flags;

	taken_area = is_anonymous ? offered(shmid) : 0;
	if (!taken_area)
		return memfd_create(name, flags);
	segments[taken_area].taken = true;
	return fdstore_get(segments[taken_area].stored);
}

/* Frees the staged pages of shared memory that CRIU reads from the images instead. */
int vz_stage_release(unsigned long shmid)
{
	int area = offered(shmid), fd, failed;

	if (!area)
		return 0;
	segments[area].taken = true;
	fd = fdstore_get(segments[area].stored);
	if (fd < 0)
		return -1;
	failed = ftruncate(fd, 0);
	if (failed)
		pr_perror("Can't free staged shared memory");
	close(fd);
	return failed;
}

/* Reads those pages of a pagemap entry that the shared memory at base does not have yet. */
int vz_stage_read(struct page_read *pr, unsigned long shmid, unsigned long offset, unsigned long pages, void *base)
{
	unsigned long end = offset + pages * PAGE_SIZE;
	unsigned long length;

	for (; offset < end; offset += length) {
		length = end - offset;
		if (taken_area && covers(taken_area, shmid, offset, &length)) {
			pr->skip_pages(pr, length);
			continue;
		}
		if (enabled && length > PAGE_SIZE)
			madvise(base + offset, length, VZ_MADV_POPULATE_WRITE); /* see populate_iovs */
		if (pr->read_pages(pr, offset, length / PAGE_SIZE, base + offset, 0) < 0)
			return -1;
	}
	return 0;
}
