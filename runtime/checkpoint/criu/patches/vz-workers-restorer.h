/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/* The part of vz-workers-restore.c that runs in the restorer, without a C library. It follows vz-stage-restorer.h. */

static struct task_restore_args *vz_workers_task;

/* Unmaps a range, except for the mappings that are at their final addresses already. */
static int vz_workers_munmap(void *address, unsigned long length)
{
	unsigned long start = (unsigned long)address, end = start + length;
	unsigned int i;

	for (i = 0; i < vz_workers_task->vmas_n; i++) {
		VmaEntry *vma = vz_workers_task->vmas + i;
		bool placed = vma_entry_is(vma, VMA_PREMMAPED) && vma_premmaped_start(vma) == vma->start;

		if (!placed || vma->start < start || vma->end > end)
			continue;
		if (start < vma->start && vz_stage_munmap((void *)start, vma->start - start))
			return -1;
		start = vma->end;
	}
	return start < end ? vz_stage_munmap((void *)start, end - start) : 0;
}
