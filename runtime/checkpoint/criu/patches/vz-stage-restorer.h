/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/* The part of vz-stage.c that runs in the restorer, without a C library. */

static struct vz_stage_args *vz_stage;

static bool vz_stage_overlaps(unsigned long start, unsigned long length)
{
	return length && start < vz_stage->end && start + length > vz_stage->start;
}

static int vz_stage_start(struct task_restore_args *args, void *bootstrap, unsigned long length)
{
	vz_stage = &args->vz_stage;
	if (!vz_stage_overlaps((unsigned long)bootstrap, length) &&
	    !vz_stage_overlaps(args->premmapped_addr, args->premmapped_len))
		return 0;
	pr_err("The restorer lies between staged pages\n");
	return -1;
}

/* Unmaps a range, except for the staged pages. They lie inside it or outside it as a whole. */
static int vz_stage_munmap(void *address, unsigned long length)
{
	unsigned long start = (unsigned long)address, end = start + length;

	if (!vz_stage_overlaps(start, length))
		return sys_munmap(address, length);
	if (start < vz_stage->start && sys_munmap(address, vz_stage->start - start))
		return -1;
	return end > vz_stage->end ? sys_munmap((void *)vz_stage->end, end - vz_stage->end) : 0;
}

/* The kernel refuses pages for a moment while it compacts or reclaims them. */
#define VZ_MOVE_TRIES 100

static int vz_stage_move_run(int uffd, struct vz_run *r)
{
	struct {
		uint64_t dst, src, len, mode;
		int64_t moved;
	} m = { r->address, VZ_AREA(0) + r->source, r->length, 0, 0 };
	int tries = 0;
	long ret;

	do {
		struct timespec pause = { 0, 1000000 };

		if (tries > 1)
			sys_nanosleep(&pause, NULL);
		/* A page that came through a fork becomes exclusive with a write fault, which does not copy it. */
		ret = sys_madvise(m.src, m.len, VZ_MADV_POPULATE_WRITE);
		if (ret)
			break;
		m.moved = 0;
		ret = sys_ioctl(uffd, VZ_UFFDIO_MOVE, (unsigned long)&m);
		if (m.moved > 0) {
			m.dst += m.moved;
			m.src += m.moved;
			m.len -= m.moved;
			tries = 0;
		}
	} while ((ret == -EAGAIN || ret == -EBUSY) && ++tries < VZ_MOVE_TRIES);
	if (ret)
		pr_err("Can't move staged pages to %lx: %ld\n", (unsigned long)m.dst, ret);
	return ret;
}

/* Moves the staged pages into their mappings, and frees the others. Closing the userfaultfd unregisters the mappings. */
static int vz_stage_move(void)
{
	struct uffdio_api api = { .api = UFFD_API, .features = VZ_UFFD_FEATURE_MOVE };
	struct uffdio_register mapping = { .mode = UFFDIO_REGISTER_MODE_MISSING };
	unsigned long i;
	int uffd, ret;

	if (!vz_stage->count)
		return 0;
	uffd = sys_userfaultfd(O_CLOEXEC | VZ_UFFD_USER_MODE_ONLY);
	ret = uffd < 0 ? uffd : sys_ioctl(uffd, UFFDIO_API, (unsigned long)&api);
	for (i = 0; !ret && i < vz_stage->count; i++) {
		struct vz_run *r = &vz_stage->runs[i];

		if (!i || mapping.range.start != r->vma_start) {
			mapping.range.start = r->vma_start;
			mapping.range.len = r->vma_end - r->vma_start;
			ret = sys_ioctl(uffd, UFFDIO_REGISTER, (unsigned long)&mapping);
		}
		if (!ret)
			ret = vz_stage_move_run(uffd, r);
	}
	if (uffd >= 0)
		sys_close(uffd);
	if (!ret)
		ret = sys_munmap((void *)vz_stage->start, vz_stage->end - vz_stage->start);
	if (ret)
		pr_err("Can't restore staged memory: %d\n", ret);
	return ret;
}

/* Allocates the pages that a read will fill. One call is cheaper than a page fault for each, above all in a VM. */
static void vz_stage_populate(struct iovec *iovs, int count)
{
	int i;

	for (i = 0; vz_stage->populate && i < count; i++)
		if (iovs[i].iov_len > 4096)
			sys_madvise((unsigned long)iovs[i].iov_base, iovs[i].iov_len, VZ_MADV_POPULATE_WRITE);
}
