/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
#ifndef VZ_WORKERS_H
#define VZ_WORKERS_H

#include <stdbool.h>
#include <sys/types.h>

struct bfd;
struct page_read;
struct pstree_item;
struct vma_area;

/* The dump; see vz-workers-dump.c. */

/* Starts and ends the threads that read smaps. All processes must be stopped in between. */
void vz_workers_start(void);
void vz_workers_stop(void);

/* Selects the process whose mappings CRIU is about to collect. */
void vz_workers_select(struct pstree_item *item);

/* Replaces breadline for the smaps of the selected process. It may leave out the lines that CRIU ignores. */
char *vz_workers_line(struct bfd *smaps);

/* Reports whether the selected process is known to have no guard pages. */
bool vz_workers_lacks_guards(void);

/* Fills in a mapping from the first line of its entry in smaps. It returns false if CRIU must examine the mapping. */
bool vz_workers_recall(const char *line, struct vma_area *vma);

/* Stores what CRIU has found out about a mapping. */
void vz_workers_remember(const char *line, struct vma_area *vma);

/* The restore; see vz-workers-restore.c. */

/* These run before and after CRIU loads the mappings of all processes. */
void vz_workers_prepare_heap(void);
void vz_workers_trim_heap(void);

/* Returns low if the restorer fits there in CRIU and in the restored process, and otherwise NULL. */
void *vz_workers_find_room(struct pstree_item *item, unsigned long low, unsigned long length);

/* Unmaps what a new process has from its parent at a final address, unless it inherits it. */
int vz_workers_enter(struct pstree_item *item);

/* Returns 1 if the mapping is now at its final address, 0 if CRIU must map it in its own way, or -1. */
int vz_workers_place(struct pstree_item *item, struct vma_area *vma, struct page_read *pr);

/* Returns the page at address, or NULL. The caller must go on to ask for all of the count pages from there on. */
void *vz_workers_read(struct page_read *pr, unsigned long address, unsigned long count);

#endif
