/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/* Is included in shmem.c. */

/* Shared memory up to this many pages gets CRIU's usual list. */
#define VZ_SPARSE_SMALL (1UL << 18)

/*
 * Returns how many runs of pages the dump of shared memory must have room for. CRIU reserves room for every other page,
 * which is 4 GiB for a memfd of 2 TiB, and more than a small host grants.
 */
static unsigned long vz_sparse_runs(int fd, unsigned long pages)
{
	unsigned long data, hole = 0, used = 1, most = (pages + 1) / 2;

	if (fd < 0 || pages <= VZ_SPARSE_SMALL || is_shmem_tracking_en())
		return most;
	while (hole < pages) {
		/* A file can end within its last page, whose number the hole then has. */
		if (next_data_segment(fd, hole, &data, &hole))
			return most;
		if (data >= pages)
			break;
		hole++;
		used += hole - data;
	}
	return min(used, most);
}
