/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
#ifndef VZ_STREAMS_H
#define VZ_STREAMS_H

#include <stdbool.h>
#include <stdint.h>

#include "images/tcp-stream.pb-c.h"

/* Reports whether a connection can be a record of the common image. */
bool vz_stream_fits(const TcpStreamEntry *entry);

int vz_stream_save(uint32_t inode, const TcpStreamEntry *entry);
int vz_stream_load(uint32_t inode, TcpStreamEntry **entry);

#endif
