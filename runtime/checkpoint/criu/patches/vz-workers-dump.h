/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
#ifndef VZ_WORKERS_DUMP_H
#define VZ_WORKERS_DUMP_H

#include <stdbool.h>

struct bfd;
struct pstree_item;
struct vma_area;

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

#endif
