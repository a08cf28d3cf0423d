/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
#include <fcntl.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#include "types.h"
#include "image.h"
#include "page.h"
#include "page-pipe.h"
#include "page-xfer.h"
#include "vma.h"
#include "vz-omit.h"

bool vz_omit_granted;
uint64_t vz_omit_birth;

/* Each write wakes the server, and a small process has many short runs of pages. They are therefore collected here. */
static char buffer[128 << 10];
static size_t used;

int vz_omit_flush(int server)
{
	static bool failed; /* the server has only a part of the buffer, so nothing may follow */
	size_t sent = 0;

	while (!failed && sent < used) {
		ssize_t n = write(server, buffer + sent, used - sent);

		if (n < 0)
			failed = true;
		else
			sent += n;
	}
	used = 0;
	return failed ? -1 : 0;
}

int vz_omit_queue(int server, const void *command, size_t length)
{
	if (sizeof(buffer) - used < length && vz_omit_flush(server))
		return -1;
	memcpy(buffer + used, command, length);
	used += length;
	return 0;
}

/*
 * Copies up to length bytes and returns their number, or -1. A splice would pass references to the process's own pages.
 * The server reads later, and could then see the instruction that CRIU places in a page of code for a moment.
 */
ssize_t vz_omit_send(int pipe, int server, size_t length)
{
	ssize_t got;

	if (used == sizeof(buffer) && vz_omit_flush(server))
		return -1;
	got = read(pipe, buffer + used, min(length, sizeof(buffer) - used));
	if (got <= 0)
		return -1;
	used += got;
	return got;
}

/* System V reuses the numbers of segments, so the number alone does not tell the server which one is meant. */
void vz_omit_identify(int segment)
{
	struct statx st;

	vz_omit_birth = 0;
	if (segment >= 0 && !statx(segment, "", AT_EMPTY_PATH, STATX_BTIME, &st) && (st.stx_mask & STATX_BTIME))
		vz_omit_birth = st.stx_btime.tv_sec * 1000000000ULL + st.stx_btime.tv_nsec;
}

int vz_omit_segment(struct page_xfer *xfer, unsigned long pages)
{
	struct iovec all = { .iov_base = NULL, .iov_len = pages * PAGE_SIZE };

	return xfer->write_pagemap(xfer, &all, PE_PARENT);
}

/*
 * The server reads while the dump continues. That rules out executable mappings, in which CRIU places code for a
 * moment, and unreadable ones, which it makes readable for a moment.
 */
bool vz_omit_wanted(struct vma_area *vma)
{
	unsigned int kind = vma->e->status & ~(VMA_AREA_HEAP | VMA_AREA_STACK);
	bool is_plain = kind == (VMA_AREA_REGULAR | VMA_ANON_PRIVATE) || kind == (VMA_AREA_REGULAR | VMA_FILE_PRIVATE);
	bool is_data = (vma->e->prot & (PROT_READ | PROT_EXEC)) == PROT_READ;

	return vz_omit_granted && is_plain && is_data && !(vma->e->flags & MAP_HUGETLB);
}

int vz_omit_mapping(struct page_pipe *pp, struct vma_area *vma)
{
	if (page_pipe_add_hole(pp, vma->e->start, PP_HOLE_PARENT))
		return -1;
	pp->holes[pp->free_hole - 1].iov_len += vma_area_len(vma) - PAGE_SIZE;
	return 0;
}
