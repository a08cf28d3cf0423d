# SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
# Calls vz-share.c.
#file criu/cr-restore.c
359s/$/ vz_share_overlaps();/
1183a if (vz_share_lend(item)) return -1;
1666a if (vz_share_take_back(current)) goto err;
#file criu/include/mem.h
$i int vz_share_lend(struct pstree_item *child);
$i int vz_share_take_back(struct pstree_item *self);
$i void vz_share_overlaps(void);
$i void *vz_share_remap(struct vma_area *vma, void *from, unsigned long size, void *to);
#file criu/mem.c
981c addr = vz_share_remap(vma, paddr, size, *tgt_addr);
