/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/*
 * Keeps more of the pages shared that forked processes have shared.
 *
 * CRIU pairs only mappings with equal bounds. Once a parent has grown its heap, each child would get a full copy. Here
 * a child's anonymous mapping is also paired with the parent's mapping in which it starts. CRIU then compares the pages
 * as usual. runtime/checkpoint/scan/sharing.go predicts the result.
 *
 * A child can only share what its parent has at the fork. If two consecutive children agree on a page that the parent
 * has changed, the parent therefore takes their content for the forks, and reads its own again afterwards.
 */
#include <string.h>
#include <sys/mman.h>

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
#include "vz-share.h"

/* Paired mappings cannot use staged memory, so a pairing must be able to save this fraction of each mapping. */
#define WORTHWHILE 16

#define READ_WRITE (PROT_READ | PROT_WRITE)

static bool is_plain(struct vma_area *vma)
{
	return (vma->e->status & ~(VMA_AREA_HEAP | VMA_PREMMAPED)) == (VMA_AREA_REGULAR | VMA_ANON_PRIVATE) &&
	       (vma->e->flags & ~MAP_NORESERVE) == (MAP_PRIVATE | MAP_ANONYMOUS);
}

/* Returns the bytes that a mapping could inherit from the parent's mapping in which it starts. */
static unsigned long inheritable(struct vma_area *vma, struct vma_area *parent)
{
	unsigned long bytes = min(vma->e->end, parent->e->end) - vma->e->start;
	/* The mapping keeps the parent's flags. The restorer changes its rights only if it is not writable. */
	bool same_kind = is_plain(vma) && is_plain(parent) && vma->e->flags == parent->e->flags;
	bool gets_its_rights = vma->e->prot == READ_WRITE || !(vma->e->prot & ~PROT_READ);

	if (!same_kind || parent->e->prot != READ_WRITE || !gets_its_rights)
		return 0;
	return bytes >= vma_area_len(vma) / WORTHWHILE ? bytes : 0;
}

/* Reports whether the parent's mapping has its own flags and rights during the restore. An inherited one may not. */
static bool has_own_attributes(struct vma_area *parent)
{
	struct vma_area *root = parent;

	while (root->pvma && root->pvma != VMA_COW_ROOT)
		root = root->pvma;
	return root->e->flags == parent->e->flags && (root->e->prot | PROT_WRITE) == READ_WRITE;
}

/* Adds to sums what a child could inherit from each mapping of its parent. With pair, it uses the sums instead. */
static void walk(struct pstree_item *child, unsigned long *sums, bool pair)
{
	struct rst_info *own = rsti(child), *parents = rsti(child->parent);
	struct vma_area *vma, *parent = list_first_entry(&parents->vmas.h, struct vma_area, list);

	if (!own->vmas.nr || own->mm->exe_file_id != parents->mm->exe_file_id)
		return;
	list_for_each_entry(vma, &own->vmas.h, list) {
		if (vma_area_is(vma, VMA_AREA_GUARD)) /* these come last, and lie within other mappings */
			return;
		for (; parent->e->end <= vma->e->start; sums++) {
			parent = vma_next(parent);
			if (&parent->list == &parents->vmas.h || vma_area_is(parent, VMA_AREA_GUARD))
				return;
		}
		if (parent->e->start > vma->e->start || !inheritable(vma, parent) || !has_own_attributes(parent))
			continue;
		if (!pair) {
			*sums += inheritable(vma, parent);
		} else if (*sums >= vma_area_len(parent) / WORTHWHILE) {
			vma->pvma = parent;
			if (!parent->pvma)
				parent->pvma = VMA_COW_ROOT;
		}
	}
}

void vz_share_overlaps(void)
{
	struct pstree_item *item, *child;

	if (opts.lazy_pages)
		return;
	for_each_pstree_item(item) {
		unsigned long *sums;

		if (!rsti(item)->vmas.nr)
			continue;
		sums = xzalloc(rsti(item)->vmas.nr * sizeof(*sums));
		if (!sums)
			continue;
		list_for_each_entry(child, &item->children, sibling)
			walk(child, sums, false);
		list_for_each_entry(child, &item->children, sibling)
			walk(child, sums, true);
		xfree(sums);
	}
}

/* The mapping gets a parent whose page bitmap has its own bounds. */
void *vz_share_remap(struct vma_area *vma, void *from, unsigned long size, void *to)
{
	struct vma_area *parent = vma->pvma, *part;
	unsigned long offset, bytes;

	if (!is_plain(vma) || (vma->e->start == parent->e->start && vma->e->end == parent->e->end))
		return mremap(from, size, size, MREMAP_FIXED | MREMAP_MAYMOVE, to);
	offset = vma->e->start - parent->e->start;
	bytes = inheritable(vma, parent);
	part = xzalloc(sizeof(*part));
	if (!part)
		return MAP_FAILED;
	part->page_bitmap = xzalloc(BITS_TO_LONGS(size / PAGE_SIZE) * sizeof(long));
	if (!part->page_bitmap)
		return MAP_FAILED;
	for (unsigned long i = 0; i < bytes / PAGE_SIZE; i++) {
		if (test_bit(offset / PAGE_SIZE + i, parent->page_bitmap))
			set_bit(i, part->page_bitmap);
	}
	vma->pvma = part;
	return mremap(from + offset, bytes, size, MREMAP_FIXED | MREMAP_MAYMOVE, to);
}

/* Lending reads both children, so it needs this many bytes of paired mappings, and enough hits in a sample. */
#define LEAST_PAIRED (1UL << 20)
#define SAMPLE_STEP  (17 * PAGE_SIZE)
#define LEAST_HITS   4

/* The pages of one of this process's mappings that hold the content of its children. */
static struct loan {
	struct vma_area *vma;
	unsigned long *pages;
	struct loan *next;
} * loans;

static struct loan *loan_of(struct vma_area *vma)
{
	struct loan *l = loans;

	while (l && l->vma != vma)
		l = l->next;
	return l;
}

bool vz_share_is_lent(unsigned long address)
{
	for (struct loan *l = loans; l; l = l->next) {
		unsigned long offset = address - l->vma->e->start;

		if (offset < vma_area_len(l->vma) && test_bit(offset / PAGE_SIZE, l->pages))
			return true;
	}
	return false;
}

static int lend(struct vma_area *own, unsigned long page, const void *content)
{
	struct loan *l = loan_of(own);

	if (!l) {
		l = xmalloc(sizeof(*l));
		if (!l)
			return -1;
		l->vma = own;
		l->next = loans;
		l->pages = xzalloc(BITS_TO_LONGS(vma_area_len(own) / PAGE_SIZE) * sizeof(long));
		if (!l->pages)
			return -1;
		loans = l;
	}
	set_bit(page, l->pages);
	set_bit(page, own->page_bitmap); /* a child without this page then drops it */
	memcpy((void *)own->premmaped_addr + page * PAGE_SIZE, content, PAGE_SIZE);
	return 0;
}

/* Returns the end of the part of a child's mapping that this process can lend, or 0. */
static unsigned long lendable_end(struct vma_area *vma)
{
	if (!vma->pvma || vma->pvma == VMA_COW_ROOT || !is_plain(vma) || !is_plain(vma->pvma))
		return 0;
	return min(vma->e->end, vma->pvma->e->end);
}

/* Returns 1 if the images have the page, 0 if not, or -1. Addresses must ascend. */
static int read_page(struct page_read *pr, unsigned long address, void *to)
{
	if (!pr->seek_pagemap(pr, address))
		return 0;
	return pr->read_pages(pr, address, 1, to, 0) < 0 ? -1 : 1;
}

/*
 * Finds the pages on which a child and the next one agree, and which differ in this process. It lends them, or only
 * samples them. It returns 1 if lending is worthwhile, 0 if not, or -1.
 */
static int find_agreed(struct pstree_item *child, struct page_read *first, struct page_read *second, bool sample)
{
	unsigned long read = 0, hits = 0;
	char a[PAGE_SIZE], b[PAGE_SIZE];
	struct vma_area *vma;

	first->reset(first);
	second->reset(second);
	list_for_each_entry(vma, &rsti(child)->vmas.h, list) {
		unsigned long at = vma->e->start, end = lendable_end(vma);

		for (; at < end; at = max(at + (sample ? SAMPLE_STEP : PAGE_SIZE), first->cvaddr)) {
			unsigned long offset = at - vma->pvma->e->start;
			void *own = (void *)vma->pvma->premmaped_addr + offset;
			int found = read_page(first, at, a);

			if (!found && first->cvaddr <= at) /* it has no further pages */
				break;
			if (found < 0)
				return -1;
			if (!found)
				continue;
			read++;
			if (!memcmp(a, own, PAGE_SIZE))
				continue;

			found = read_page(second, at, b);
			if (found < 0)
				return -1;
			if (!found || memcmp(a, b, PAGE_SIZE))
				continue;
			hits++;
			if (!sample && lend(vma->pvma, offset / PAGE_SIZE, a))
				return -1;
		}
	}
	return hits >= max_t(unsigned long, LEAST_HITS, read / 200);
}

static bool has_paired_memory(struct pstree_item *child)
{
	struct vma_area *vma;
	unsigned long bytes = 0;

	if (!rsti(child)->vmas.nr)
		return false;
	list_for_each_entry(vma, &rsti(child)->vmas.h, list) {
		if (lendable_end(vma))
			bytes += lendable_end(vma) - vma->e->start;
	}
	return bytes >= LEAST_PAIRED;
}

int vz_share_lend(struct pstree_item *child)
{
	struct pstree_item *next = child;
	struct page_read first, second;
	int ret;

	/* With auto-dedup in a configuration file of CRIU, a page can be read only once. */
	if (opts.lazy_pages || opts.auto_dedup || !child->parent || !has_paired_memory(child))
		return 0;
	do {
		if (next->sibling.next == &child->parent->children)
			return 0;
		next = list_entry(next->sibling.next, struct pstree_item, sibling);
	} while (!has_paired_memory(next));
	if (open_page_read(vpid(child), &first, PR_TASK) <= 0)
		return -1;
	if (open_page_read(vpid(next), &second, PR_TASK) <= 0)
		return -1;
	ret = find_agreed(child, &first, &second, true);
	if (ret > 0)
		ret = find_agreed(child, &first, &second, false);
	first.close(&first);
	second.close(&second);
	return ret < 0 ? -1 : 0;
}

int vz_share_take_back(struct pstree_item *self)
{
	struct page_read pr;
	struct vma_area *vma;

	if (!loans || !rsti(self)->vmas.nr || list_empty(&self->children))
		return 0;
	if (open_page_read(vpid(self), &pr, PR_TASK) <= 0)
		return -1;
	list_for_each_entry(vma, &rsti(self)->vmas.h, list) {
		/* A child inherits its parent's loans, but they name none of its mappings. */
		struct loan *l = loan_of(vma);
		unsigned long size = vma_area_len(vma) / PAGE_SIZE;
		unsigned long i;

		if (!l)
			continue;
		for (i = find_next_bit(l->pages, size, 0); i < size; i = find_next_bit(l->pages, size, i + 1)) {
			void *page = (void *)vma->premmaped_addr + i * PAGE_SIZE;
			int found = read_page(&pr, vma->e->start + i * PAGE_SIZE, page);

			if (found < 0 || (!found && madvise(page, PAGE_SIZE, MADV_DONTNEED))) {
				pr_perror("Can't restore a page that was lent to a child");
				return -1;
			}
		}
	}
	pr.close(&pr);
	return 0;
}
