/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/*
 * Shortens the restore of mappings that workers inherit from their parent.
 *
 * CRIU collects such mappings in a separate area. Each child moves them to an area of its own, and later to their final
 * addresses. Here the parent maps them at their final addresses, and the children leave them there. A mapping whose
 * addresses CRIU itself uses takes the usual way. unmap_unused in the restorer keeps the placed mappings.
 */
#include <malloc.h>
#include <sys/mman.h>
#include <unistd.h>

#include "types.h"
#include "common/bitops.h"
#include "cr_options.h"
#include "image.h"
#include "log.h"
#include "mem.h"
#include "pagemap.h"
#include "pstree.h"
#include "rst_info.h"
#include "vma.h"
#include "xmalloc.h"
#include "vz-workers-restore.h"

/* Nothing is placed this near to CRIU's stack, which must be able to grow. */
#define STACK_ROOM (1UL << 30)

#define READ_AHEAD 16 /* pages */

/* From this many processes on, huge pages save more time in the forks than they take to clear. */
#define MANY_PROCESSES	 32
#define HEAP_PER_PROCESS (256 << 10)
#define MOST_HEAP	 (1 << 30)
#define USUAL_PAD	 (128 << 10)

static bool heap_is_padded;

/* Every fork copies the page tables of CRIU's heap, which holds the mappings of all processes. */
void vz_workers_prepare_heap(void)
{
	struct pstree_item *item;
	unsigned long count = 0, start;
	void *volatile block;

	for_each_pstree_item(item)
		count++;
	if (count < MANY_PROCESSES)
		return;
	heap_is_padded = true;
	start = round_up((unsigned long)sbrk(0), PAGE_SIZE);
	mallopt(M_TOP_PAD, min_t(unsigned long, count *HEAP_PER_PROCESS, MOST_HEAP));
	mallopt(M_MMAP_THRESHOLD, 4 * HEAP_PER_PROCESS);
	block = malloc(2 * HEAP_PER_PROCESS); /* it makes the heap grow */
	free(block);
	if ((unsigned long)sbrk(0) > start)
		madvise((void *)start, (unsigned long)sbrk(0) - start, MADV_HUGEPAGE); /* small pages are only slower */
}

void vz_workers_trim_heap(void)
{
	if (!heap_is_padded)
		return;
	mallopt(M_TOP_PAD, USUAL_PAD);
	malloc_trim(USUAL_PAD);
}

/* CRIU would list its own mappings to find this place, and a worker has hundreds of placed ones. */
void *vz_workers_find_room(struct pstree_item *item, unsigned long low, unsigned long length)
{
	const int flags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED_NOREPLACE;
	struct vma_area *first = list_first_entry(&rsti(item)->vmas.h, struct vma_area, list);

	if (low + length > first->e->start || mmap((void *)low, length, PROT_NONE, flags, -1, 0) != (void *)low)
		return NULL;
	return munmap((void *)low, length) ? NULL : (void *)low;
}

static bool is_placed(struct vma_area *vma)
{
	return vma_area_is(vma, VMA_PREMMAPED) && vma->premmaped_addr == vma->e->start;
}

static bool is_inherited(struct vma_area *vma)
{
	return vma->pvma && vma->pvma != VMA_COW_ROOT;
}

/* Reports whether the restorer would do nothing with the mapping but move it. */
static bool is_ordinary(struct vma_area *vma)
{
	unsigned int kind = vma->e->status & ~(VMA_AREA_REGULAR | VMA_AREA_HEAP | VMA_CLOSE);
	bool has_plain_flags = (vma->e->flags & ~(MAP_ANONYMOUS | MAP_NORESERVE)) == MAP_PRIVATE;

	/* With lazy pages, the move also registers an anonymous mapping with the userfaultfd. */
	return has_plain_flags && (kind == VMA_FILE_PRIVATE || (kind == VMA_ANON_PRIVATE && !opts.lazy_pages));
}

static bool is_near_stack(struct vma_area *vma)
{
	unsigned long stack = (unsigned long)__builtin_frame_address(0);

	return vma->e->start < stack && vma->e->end + STACK_ROOM > stack;
}

/* The process whose placed mappings this address space has: the nearest ancestor that is not a helper. */
static struct pstree_item *owner;

int vz_workers_enter(struct pstree_item *item)
{
	struct list_head *own = &rsti(item)->vmas.h;
	struct vma_area *vma = list_first_entry(own, struct vma_area, list), *old;
	struct pstree_item *ancestor = owner;

	vz_workers_load_tags(item);
	owner = item;
	if (!ancestor)
		return 0;
	list_for_each_entry(old, &rsti(ancestor)->vmas.h, list) {
		bool inherited = false;

		if (!is_placed(old))
			continue;
		/* Both lists ascend, and a mapping starts within the one that it inherits from. */
		for (; &vma->list != own && vma->e->start < old->e->end; vma = vma_next(vma))
			inherited |= vma->pvma == old;
		if (!inherited && munmap((void *)old->e->start, vma_area_len(old))) {
			pr_perror("Can't unmap a mapping of the parent");
			return -1;
		}
	}
	return 0;
}

/* Reports whether the images have a page of the mapping. Mappings must ascend. */
static bool has_pages(struct page_read *pr, struct vma_area *vma)
{
	do {
		if (pr->pe && pr->pe->vaddr + pagemap_len(pr->pe) > vma->e->start)
			return pr->pe->vaddr < vma->e->end;
	} while (pr->advance(pr));
	return false;
}

/* Returns the rights that a placed mapping has until the restorer runs. */
static int rights_of(struct vma_area *vma)
{
	return vma->e->prot | (vma_area_is(vma, VMA_NO_PROT_WRITE) ? 0 : PROT_WRITE);
}

static int change_rights(struct vma_area *vma, int from, int to)
{
	if (from == to || mprotect((void *)vma->e->start, vma_area_len(vma), to) == 0)
		return 0;
	pr_perror("Can't change the rights of an inherited mapping");
	return -1;
}

/* Returns whether the addresses were free. */
static bool reserve(struct vma_area *vma)
{
	const int flags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED_NOREPLACE;
	void *at = (void *)vma->e->start;

	return !is_near_stack(vma) && mmap(at, vma_area_len(vma), PROT_NONE, flags, -1, 0) == at;
}

static int map_reserved(struct pstree_item *item, struct vma_area *vma)
{
	void *at = (void *)vma->e->start;

	if (vma_area_is(vma, VMA_FILE_PRIVATE) && vma->vm_open(vpid(item), vma) < 0)
		return -1;
	if (mmap(at, vma_area_len(vma), rights_of(vma), vma->e->flags | MAP_FIXED, vma->e->fd, vma->e->pgoff) == at)
		return 0;
	pr_perror("Can't map %p", at);
	return -1;
}

int vz_workers_place(struct pstree_item *item, struct vma_area *vma, struct page_read *pr)
{
	struct vma_area *parent = is_inherited(vma) ? vma->pvma : NULL;
	bool is_file = vma_area_is(vma, VMA_FILE_PRIVATE);

	if (!vma->pvma || (parent && !is_placed(parent)))
		return 0;
	if (parent && !(is_ordinary(vma) && vma->e->start == parent->e->start && vma->e->end == parent->e->end))
		return change_rights(parent, rights_of(parent), parent->e->prot | PROT_WRITE); /* as CRIU expects */
	if (!parent && !(is_ordinary(vma) && reserve(vma)))
		return 0;

	/*
	 * Code and constants stay read-only. Once writable, they would merge with relocated data in the parent only,
	 * and the next restore would find no equal mappings.
	 */
	if (is_file && !has_pages(pr, vma))
		vma->e->status |= VMA_NO_PROT_WRITE;
	if (parent && change_rights(vma, rights_of(parent), rights_of(vma)))
		return -1;
	if (!parent && map_reserved(item, vma))
		return -1;
	vma->page_bitmap = xzalloc(BITS_TO_LONGS(vma_area_len(vma) / PAGE_SIZE) * sizeof(long));
	if (!vma->page_bitmap)
		return -1;
	vma->e->status |= VMA_PREMMAPED;
	vma->premmaped_addr = vma->e->start;
	if (is_file)
		vma->vm_open = NULL;
	return 1;
}

int vz_workers_read(struct page_read *pr, struct vma_area *vma, unsigned long address, unsigned long count, void **page)
{
	static unsigned long first, end; /* the addresses whose content the buffer has yet to deliver */
	static char *buffer, *next;

	if (address != first || first == end) {
		count = min_t(unsigned long, count, READ_AHEAD);
		for (unsigned long i = 1; i < count; i++) {
			if (vz_workers_is_equal(vma, address + i * PAGE_SIZE))
				count = i;
		}
		if (!buffer)
			buffer = xmalloc(READ_AHEAD * PAGE_SIZE);
		if (!buffer || pr->read_pages(pr, address, count, buffer, 0) < 0)
			return -1;
		first = address;
		end = address + count * PAGE_SIZE;
		next = buffer;
	}
	*page = next;
	first += PAGE_SIZE;
	next += PAGE_SIZE;
	return 0;
}
