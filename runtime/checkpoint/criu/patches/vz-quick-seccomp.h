/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/* Is included in seccomp.c. */

static bool vz_quick_same_chain(struct seccomp_filter_chain *a, struct seccomp_filter_chain *b)
{
	for (; a && b; a = a->prev, b = b->prev)
		if (a->filter.flags != b->filter.flags || a->filter.filter.len != b->filter.filter.len ||
		    memcmp(a->filter.filter.data, b->filter.filter.data, a->filter.filter.len))
			return false;
	return !a && !b;
}

/*
 * Lets a thread refer to the same filters of an earlier thread in the image, and reports whether there are any. Most
 * processes have the container's filter only, and every fork of the restore would carry all copies of it.
 */
static bool vz_quick_reuse_chain(struct seccomp_entry *entry)
{
	static struct seccomp_entry *written[16];
	static size_t count;

	for (size_t i = 0; i < min(count, ARRAY_SIZE(written)); i++) {
		if (vz_quick_same_chain(written[i]->chain, entry->chain)) {
			entry->img_filter_pos = written[i]->img_filter_pos;
			return true;
		}
	}
	written[count++ % ARRAY_SIZE(written)] = entry;
	return false;
}
