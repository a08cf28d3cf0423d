/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/*
 * Shares pages between a parent and its child also if a mapping has changed its bounds since the fork.
 *
 * CRIU pairs only mappings with equal bounds. Once a parent has grown its heap, each child would get a full copy. Here a
 * child's anonymous mapping is also paired with the parent's mapping in which it starts. CRIU then compares the pages as
 * usual. runtime/criu/sharing.go predicts the result.
 */
#include <sys/mman.h>

#include "types.h"
#include "common/bitops.h"
#include "cr_options.h"
#include "image.h"
#include "log.h"
#include "mem.h"
#include "pstree.h"
#include "rst_info.h"
#include "vma.h"
#include "xmalloc.h"

/* Paired mappings cannot use staged memory, so a pairing must be able to save this fraction of each mapping. */
#define WORTHWHILE 16

#define READ_WRITE (PROT_READ | PROT_WRITE)

static bool is_plain(struct vma_area *vma)
{
	return (vma->e->status & ~VMA_AREA_HEAP) == (VMA_AREA_REGULAR | VMA_ANON_PRIVATE) &&
	       (vma->e->flags & ~MAP_NORESERVE) == (MAP_PRIVATE | MAP_ANONYMOUS);
}

/* Returns the bytes that a mapping could inherit from the parent's mapping in which it starts. */
static unsigned long inheritable(struct vma_area *vma, struct vma_area *parent)
{
	unsigned long bytes = min(vma->e->end, parent->e->end) - vma->e->start;
	/* The mapping keeps the parent's flags. The restorer changes its rights only if it is not writable. */
	bool fits = is_plain(vma) && is_plain(parent) && vma->e->flags == parent->e->flags && parent->e->prot == READ_WRITE &&
		    (vma->e->prot == READ_WRITE || !(vma->e->prot & ~PROT_READ));

	return fits && bytes >= vma_area_len(vma) / WORTHWHILE ? bytes : 0;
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
		if (parent->e->start > vma->e->start || !inheritable(vma, parent))
			continue;
		if (!pair) {
			*sums += inheritable(vma, parent);
		} else if (*sums >= vma_area_len(parent) / WORTHWHILE) {
			vma->pvma = parent;
			parent->pvma = parent->pvma ?: VMA_COW_ROOT;
		}
	}
}

void vz_share_overlaps(void)
{
	struct pstree_item *item, *child;

	if (opts.lazy_pages)
		return;
	for_each_pstree_item(item) {
		unsigned long *sums = rsti(item)->vmas.nr ? xzalloc(rsti(item)->vmas.nr * sizeof(*sums)) : NULL;

		for (int pair = 0; sums && pair < 2; pair++)
			list_for_each_entry(child, &item->children, sibling)
				walk(child, sums, pair);
		xfree(sums);
	}
}

/* Moves the parent's pages into a mapping, like mremap. The mapping gets a parent whose page bitmap has its own bounds. */
void *vz_share_remap(struct vma_area *vma, void *from, unsigned long size, void *to)
{
	struct vma_area *parent = vma->pvma, *part;
	unsigned long offset, bytes;

	if (!is_plain(vma) || (vma->e->start == parent->e->start && vma->e->end == parent->e->end))
		return mremap(from, size, size, MREMAP_FIXED | MREMAP_MAYMOVE, to);
	offset = vma->e->start - parent->e->start;
	bytes = min(vma->e->end, parent->e->end) - vma->e->start;
	part = xzalloc(sizeof(*part));
	if (!part || !(part->page_bitmap = xzalloc(BITS_TO_LONGS(size / PAGE_SIZE) * sizeof(long))))
		return MAP_FAILED;
	for (unsigned long i = 0; i < bytes / PAGE_SIZE; i++)
		if (test_bit(offset / PAGE_SIZE + i, parent->page_bitmap))
			set_bit(i, part->page_bitmap);
	vma->pvma = part;
	return mremap(from + offset, bytes, size, MREMAP_FIXED | MREMAP_MAYMOVE, to);
}
