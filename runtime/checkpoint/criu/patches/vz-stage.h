/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
#ifndef VZ_STAGE_H
#define VZ_STAGE_H

#include <stdbool.h>
#include <stdint.h>

/* A run of staged pages. The agent writes the first five fields; see runtime/checkpoint/criu/stage.go. */
struct vz_run {
	uint64_t area;	  /* 0 for private memory, otherwise the number of a shared segment */
	uint64_t owner;	  /* the PID inside the container, or the ID of the shared memory */
	uint64_t address; /* in the process, or in the shared memory */
	uint64_t source;  /* the offset in the area */
	uint64_t length;
	uint64_t vma_start, vma_end; /* the mapping that contains it */
};

/* What the restorer needs. */
struct vz_stage_args {
	struct vz_run *runs;
	unsigned long count;
	unsigned long start, end; /* the part of the private area that contains the runs */
	bool populate;
};

/* The addresses are far from those that the kernel and common language runtimes choose. */
#define VZ_CONTROL   0x480000000000UL
#define VZ_AREA_SIZE (1UL << 40)
#define VZ_AREA(n)   (VZ_CONTROL + ((n) + 1) * VZ_AREA_SIZE)
#define VZ_HUGE	     (2UL << 20)

/* From Linux 6.8, whose headers the build host may lack. */
#define VZ_UFFD_USER_MODE_ONLY 1
#define VZ_UFFD_FEATURE_MOVE   (1 << 16)
#define VZ_UFFDIO_MOVE	       0xc028aa05
#define VZ_MADV_POPULATE_WRITE 23

struct vz_uffdio_move {
	uint64_t dst;
	uint64_t src;
	uint64_t len;
	uint64_t mode;
	int64_t moved;
};

struct pstree_item;
struct page_read;

int vz_stage_begin(void);
int vz_stage_select(void);
int vz_stage_before_fork(struct pstree_item *child);
void vz_stage_after_fork(struct pstree_item *child);
int vz_stage_forked(struct pstree_item *self);
bool vz_stage_covers(int pid, unsigned long address, unsigned long *length);
int vz_stage_prepare(int pid, struct vz_stage_args *args);
int vz_stage_memfd(unsigned long shmid, unsigned long size, const char *name, unsigned int flags);
int vz_stage_release(unsigned long shmid);
int vz_stage_read(struct page_read *pr, unsigned long shmid, unsigned long offset, unsigned long pages, void *base);

#endif
