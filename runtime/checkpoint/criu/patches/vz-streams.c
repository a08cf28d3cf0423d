/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/*
 * CRIU writes one image for each TCP connection, and creating a file on both hosts takes longer than the rest of an
 * idle connection. Connections without queued data are therefore records of one image.
 */
#include <fcntl.h>
#include <sys/mman.h>
#include <sys/stat.h>

#include "types.h"
#include "crtools.h"
#include "log.h"
#include "servicefd.h"
#include "util.h"
#include "vz-streams.h"

#define VZ_STREAMS_IMAGE "vz-tcp-streams.img"

struct vz_stream {
	uint32_t inode, size;
	uint8_t entry[120]; /* a packed TcpStreamEntry of that size */
};

bool vz_stream_fits(const TcpStreamEntry *entry)
{
	return !entry->inq_len && !entry->outq_len &&
	       tcp_stream_entry__get_packed_size(entry) <= sizeof(((struct vz_stream *)0)->entry);
}

int vz_stream_save(uint32_t inode, const TcpStreamEntry *entry)
{
	static int image = -1;
	struct vz_stream record = { .inode = inode };

	if (image < 0)
		image = openat(get_service_fd(IMG_FD_OFF), VZ_STREAMS_IMAGE, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC,
			       CR_FD_PERM);
	record.size = tcp_stream_entry__pack(entry, record.entry);
	if (image >= 0 && write_all(image, &record, sizeof(record)) == sizeof(record))
		return 0;
	pr_perror("Unable to write " VZ_STREAMS_IMAGE);
	return -1;
}

/* Maps the image, because a process that is being restored must not keep a descriptor. */
static const struct vz_stream *map_records(size_t *count)
{
	int image = openat(get_service_fd(IMG_FD_OFF), VZ_STREAMS_IMAGE, O_RDONLY);
	void *records = MAP_FAILED;
	struct stat st;

	if (image >= 0 && !fstat(image, &st))
		records = mmap(NULL, st.st_size, PROT_READ, MAP_PRIVATE, image, 0);
	if (records == MAP_FAILED)
		pr_perror("Unable to read " VZ_STREAMS_IMAGE);
	else
		*count = st.st_size / sizeof(struct vz_stream);
	close_safe(&image);
	return records;
}

/* A process restores its sockets in about the order of the dump, so the search spreads from the previous match. */
int vz_stream_load(uint32_t inode, TcpStreamEntry **entry)
{
	static const struct vz_stream *records;
	static size_t count, previous;

	*entry = NULL;
	if (!count)
		records = map_records(&count);
	for (size_t i = 0; i < count && !*entry; i++) {
		size_t at = (i % 2 ? previous + i / 2 + 1 : previous + count - i / 2) % count;

		if (records[at].inode == inode && records[at].size <= sizeof(records->entry)) {
			*entry = tcp_stream_entry__unpack(NULL, records[at].size, records[at].entry);
			if (*entry)
				previous = at;
		}
	}
	if (*entry && vz_stream_fits(*entry))
		return 0;
	pr_err("The images lack the TCP connection with inode %x\n", inode);
	return -1;
}
