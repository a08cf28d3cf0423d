/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
#ifndef VZ_WORKERS_RESTORE_H
#define VZ_WORKERS_RESTORE_H

#include <stdbool.h>

struct page_read;
struct pstree_item;
struct vma_area;

/* These run before and after CRIU loads the mappings of all processes. */
void vz_workers_prepare_heap(void);
void vz_workers_trim_heap(void);

/* Returns low if the restorer fits there in CRIU and in the restored process, and otherwise NULL. */
void *vz_workers_find_room(struct pstree_item *item, unsigned long low, unsigned long length);

/* Unmaps what a new process has from its parent at a final address, unless it inherits it. */
int vz_workers_enter(struct pstree_item *item);

/* Returns 1 if the mapping is now at its final address, 0 if CRIU must map it in its own way, or -1. */
int vz_workers_place(struct pstree_item *item, struct vma_area *vma, struct page_read *pr);

/* Runs in each process, before it restores its pages. */
void vz_workers_load_tags(struct pstree_item *item);

/* Reports whether a page of an inherited mapping already has its content. The page must not be restored yet. */
bool vz_workers_is_equal(struct vma_area *vma, unsigned long address);

/*
 * Points page to the content of address. The caller must go on to ask for all of the count pages from there on, except
 * for the equal ones.
 */
int vz_workers_read(struct page_read *pr, struct vma_area *vma, unsigned long address, unsigned long count,
		    void **page);

#endif
