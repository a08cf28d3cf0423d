/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
#ifndef VZ_SHARE_H
#define VZ_SHARE_H

#include <stdbool.h>

struct pstree_item;
struct vma_area;

/* Pairs the mappings that CRIU has not paired because their bounds differ. */
void vz_share_overlaps(void);

/* Moves the parent's pages into a paired mapping, like mremap. */
void *vz_share_remap(struct vma_area *vma, void *from, unsigned long size, void *to);

/* Runs in the parent, before it forks a child. */
int vz_share_lend(struct pstree_item *child);

/* Reports whether an ancestor has lent the page at an address. */
bool vz_share_is_lent(unsigned long address);

/* Runs after the last fork, and gives the lent pages their own content again. */
int vz_share_take_back(struct pstree_item *self);

#endif
