/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/*
 * A dump can leave memory to the page server, which knows what has changed and reads only that.
 *
 * The command that opens a process or a segment of shared memory carries VZ_OMIT_OFFER as its page count, and the birth
 * time of a segment as its address. If the server replies with VZ_OMIT_GRANT, CRIU looks at no page of the process's
 * private data mappings, or of the segment. It sends their whole ranges with the flag PE_PARENT instead, and the server
 * finds out which pages exist.
 */
#ifndef VZ_OMIT_H
#define VZ_OMIT_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#define VZ_OMIT_OFFER 0x74696d6f
#define VZ_OMIT_GRANT 2

struct page_pipe;
struct page_xfer;
struct vma_area;

extern bool vz_omit_granted;   /* for what was opened last */
extern uint64_t vz_omit_birth; /* in nanoseconds; 0 if unknown */

int vz_omit_queue(int server, const void *command, size_t length);
int vz_omit_flush(int server);
ssize_t vz_omit_send(int pipe, int server, size_t length);
void vz_omit_identify(int segment);
int vz_omit_segment(struct page_xfer *xfer, unsigned long pages);
bool vz_omit_wanted(struct vma_area *vma);
int vz_omit_mapping(struct page_pipe *pp, struct vma_area *vma);

#endif
