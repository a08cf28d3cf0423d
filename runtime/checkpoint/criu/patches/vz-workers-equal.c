/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/*
 * Spares a child the reading and comparing of pages that are known to equal its parent's.
 *
 * The target of a migration tags the pages that it has copied from one process to another; see
 * migrate/memory/equals.go. Two pages with one address and one tag have the same content in the images. Without the
 * tags, CRIU compares as usual.
 */
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "types.h"
#include "common/bitops.h"
#include "cr_options.h"
#include "image.h"
#include "log.h"
#include "page.h"
#include "pstree.h"
#include "servicefd.h"
#include "vma.h"
#include "vz-share.h"
#include "vz-workers-restore.h"

#define MOST_BYTES (16 << 20)

struct run {
	u64 first, end, tag; /* page numbers, ascending */
};

/* A child gets the tags of its parent through the fork. */
static struct tags {
	struct pstree_item *of;
	struct run *runs;
	size_t count;
} own, parents;

void vz_workers_load_tags(struct pstree_item *item)
{
	struct stat st;
	char name[32];
	int fd;

	parents = own.of == item->parent ? own : (struct tags){};
	own = (struct tags){ .of = item };
	if (opts.lazy_pages)
		return;
	snprintf(name, sizeof(name), "vzequal-%d.img", vpid(item));
	fd = openat(get_service_fd(IMG_FD_OFF), name, O_RDONLY);
	if (fd < 0)
		return;
	if (fstat(fd, &st) == 0 && st.st_size <= MOST_BYTES)
		own.runs = malloc(st.st_size);
	if (own.runs && read(fd, own.runs, st.st_size) == st.st_size)
		own.count = st.st_size / sizeof(*own.runs);
	close(fd);
}

static int locate(const void *page, const void *element)
{
	const struct run *run = element;

	return *(u64 *)page < run->first ? -1 : *(u64 *)page >= run->end;
}

/* Returns 0 for a page without a tag. */
static u64 tag_of(struct tags *tags, u64 page)
{
	struct run *run = tags->count ? bsearch(&page, tags->runs, tags->count, sizeof(*run), locate) : NULL;

	return run ? run->tag : 0;
}

bool vz_workers_is_equal(struct vma_area *vma, unsigned long address)
{
	u64 tag = tag_of(&own, address / PAGE_SIZE);
	bool parent_has_read_it = test_bit((address - vma->e->start) / PAGE_SIZE, vma->pvma->page_bitmap);

	if (!tag || !parent_has_read_it || vz_share_is_lent(address))
		return false;
	return tag == tag_of(&parents, address / PAGE_SIZE);
}
