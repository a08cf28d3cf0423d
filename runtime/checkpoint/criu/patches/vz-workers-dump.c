/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/*
 * Shortens the collection of mappings, which takes most of the dump of a server with many workers.
 *
 * Threads read smaps ahead of CRIU, because the kernel walks all page tables for it. And a private mapping of a file
 * that a worker has inherited is examined only once, instead of through /proc/PID/map_files of every worker.
 */
#include <fcntl.h>
#include <pthread.h>
#include <sched.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "types.h"
#include "bfd.h"
#include "image.h"
#include "kerndat.h"
#include "pagemap_scan.h"
#include "pstree.h"
#include "servicefd.h"
#include "vma.h"
#include "xmalloc.h"
#include "vz-workers-dump.h"

#define MAX_READERS	3
#define LEAST_PROCESSES 4	     /* for which a thread is worth starting */
#define READ_SIZE	(64 << 10)   /* more than the longest line */
#define TEXT_SIZE	(64UL << 20) /* of address space; CRIU reads a longer list itself */

/* One for each process whose smaps may be read ahead, in the order of the dump. */
static struct job {
	struct pstree_item *item;
	bool claimed;
	sem_t done; /* posted only if a reader has claimed the job */
	char *text; /* NULL after a failure */
	bool lacks_guards;
} * jobs;

static size_t nr_jobs, next_job;
static pthread_t readers[MAX_READERS];
static int nr_readers, proc_fd;
static sem_t separated;

static bool claim(struct job *job)
{
	return !__atomic_exchange_n(&job->claimed, true, __ATOMIC_ACQ_REL);
}

/* An entry begins with an address in lowercase. The names of its fields begin with a capital. */
static bool is_needed(const char *line)
{
	return line[0] < 'A' || line[0] > 'Z' || !strncmp(line, "VmFlags:", strlen("VmFlags:"));
}

/* Copies the needed lines of a file to text, which is zeroed. It calls no malloc, because CRIU forks meanwhile. */
static bool copy_needed(int fd, char *text)
{
	char in[READ_SIZE], *out = text;
	size_t held = 0;
	ssize_t got;

	while ((got = read(fd, in + held, sizeof(in) - held)) > 0) {
		char *line = in, *end = in + held + got, *newline;

		if (out + sizeof(in) >= text + TEXT_SIZE)
			return false;
		for (; (newline = memchr(line, '\n', end - line)); line = newline + 1) {
			if (is_needed(line))
				out = mempcpy(out, line, newline + 1 - line);
		}
		held = end - line;
		memmove(in, line, held);
	}
	return got == 0 && held == 0 && out > text;
}

static char *read_smaps(pid_t pid)
{
	char path[32], *text;
	bool copied;
	int fd;

	snprintf(path, sizeof(path), "%d/smaps", pid);
	fd = openat(proc_fd, path, O_RDONLY);
	if (fd < 0)
		return NULL;
	text = mmap(NULL, TEXT_SIZE, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
	if (text == MAP_FAILED) {
		close(fd);
		return NULL;
	}
	madvise(text, TEXT_SIZE, MADV_NOHUGEPAGE);
	copied = copy_needed(fd, text);
	close(fd);
	if (copied)
		return text;
	munmap(text, TEXT_SIZE);
	return NULL;
}

/* Reports whether a process is known to have no pages from MADV_GUARD_INSTALL. The search walks all its page tables. */
static bool lacks_guards(pid_t pid)
{
	struct page_region found;
	struct pm_scan_arg search = {
		.size = sizeof(search),
		.end = kdat.task_size,
		.vec = (long)&found,
		.vec_len = 1,
		.category_mask = PAGE_IS_GUARD,
		.return_mask = PAGE_IS_GUARD,
	};
	char path[32];
	bool none;
	int fd;

	if (!kdat.has_pagemap_scan_guard_pages)
		return false;
	snprintf(path, sizeof(path), "%d/pagemap", pid);
	fd = openat(proc_fd, path, O_RDONLY);
	if (fd < 0)
		return false;
	none = ioctl(fd, PAGEMAP_SCAN, &search) == 0 && search.walk_end == kdat.task_size;
	close(fd);
	return none;
}

static void *read_ahead(void *unused)
{
	/* CRIU cannot enter a mount namespace while another thread shares its root directory. */
	bool apart = unshare(CLONE_FS | CLONE_FILES) == 0;

	sem_post(&separated);
	for (struct job *job = jobs; apart && job < jobs + nr_jobs; job++) {
		if (!claim(job))
			continue;
		job->text = read_smaps(job->item->pid->real);
		job->lacks_guards = lacks_guards(job->item->pid->real);
		sem_post(&job->done);
	}
	return NULL;
}

static void wait_for(sem_t *event)
{
	while (sem_wait(event) != 0) /* a signal has interrupted it */
		;
}

static void list_jobs(void)
{
	struct pstree_item *item;
	uint32_t newest = 0;
	size_t count = 0;

	for_each_pstree_item(item)
		count++;
	if (count < LEAST_PROCESSES)
		return;
	jobs = xzalloc(count * sizeof(*jobs));
	if (!jobs)
		return;
	for_each_pstree_item(item) {
		/* A process with the address space of an earlier one would show that one's parasite. */
		if (item->pid->state == TASK_DEAD || item->ids->vm_id <= newest)
			continue;
		newest = item->ids->vm_id;
		jobs[nr_jobs].item = item;
		sem_init(&jobs[nr_jobs].done, 0, 0);
		nr_jobs++;
	}
}

void vz_workers_start(void)
{
	sigset_t all, before;
	cpu_set_t cpus;
	int wanted = MAX_READERS;

	if (sched_getaffinity(0, sizeof(cpus), &cpus) == 0)
		wanted = min(wanted, CPU_COUNT(&cpus) - 1);
	proc_fd = get_service_fd(PROC_FD_OFF);
	list_jobs();
	if (!nr_jobs || proc_fd < 0)
		return;
	sem_init(&separated, 0, 0);
	sigfillset(&all);
	pthread_sigmask(SIG_SETMASK, &all, &before);
	while (nr_readers < wanted && pthread_create(&readers[nr_readers], NULL, read_ahead, NULL) == 0) {
		wait_for(&separated);
		nr_readers++;
	}
	pthread_sigmask(SIG_SETMASK, &before, NULL);
}

/* The selected process. Without text, CRIU reads its smaps itself. */
static struct pstree_item *selected;
static char *text, *next_line;
static bool unguarded;

void vz_workers_select(struct pstree_item *item)
{
	if (text)
		munmap(text, TEXT_SIZE);
	text = NULL;
	unguarded = false;
	selected = item;
	if (next_job < nr_jobs && jobs[next_job].item == item) {
		struct job *job = &jobs[next_job++];

		if (!claim(job)) {
			wait_for(&job->done);
			text = job->text;
			unguarded = job->lacks_guards;
		}
	}
	next_line = text;
}

void vz_workers_stop(void)
{
	for (size_t i = next_job; i < nr_jobs; i++)
		claim(&jobs[i]);
	while (nr_readers > 0)
		pthread_join(readers[--nr_readers], NULL);
	next_job = nr_jobs;
	vz_workers_select(NULL);
}

bool vz_workers_lacks_guards(void)
{
	return unguarded;
}

char *vz_workers_line(struct bfd *smaps)
{
	char *line = next_line;

	if (!text)
		return breadline(smaps);
	if (!*line)
		return NULL;
	next_line = strchr(line, '\n');
	*next_line++ = '\0';
	return line;
}

/*
 * A line has the addresses, the rights, the offset, the device, the inode and the path of a mapping. It lacks the
 * mount, and the mode in which the file was opened. In one mount namespace, two mounts can have the same path only if
 * one of them is hidden or detached, and CRIU cannot restore a file from that. The mode gives a private mapping no
 * rights. Shared mappings are always examined.
 */
static struct known {
	struct known *next;
	uint32_t namespace;
	VmaEntry entry;
	char line[];
} * known[1 << 14];

static struct known **bucket_of(const char *line)
{
	unsigned long page = strtoul(line, NULL, 16) / PAGE_SIZE;

	return &known[page % ARRAY_SIZE(known)];
}

bool vz_workers_recall(const char *line, struct vma_area *vma)
{
	if (!selected)
		return false;
	for (struct known *k = *bucket_of(line); k; k = k->next) {
		if (k->namespace == selected->ids->mnt_ns_id && !strcmp(k->line, line)) {
			*vma->e = k->entry;
			return true;
		}
	}
	return false;
}

void vz_workers_remember(const char *line, struct vma_area *vma)
{
	struct known *k, **bucket;

	if (!selected || vma->e->status != (VMA_AREA_REGULAR | VMA_FILE_PRIVATE) || !S_ISREG(vma->vmst->st_mode))
		return;
	k = xmalloc(sizeof(*k) + strlen(line) + 1);
	if (!k)
		return;
	bucket = bucket_of(line);
	k->next = *bucket;
	k->namespace = selected->ids->mnt_ns_id;
	k->entry = *vma->e;
	strcpy(k->line, line);
	*bucket = k;
}
