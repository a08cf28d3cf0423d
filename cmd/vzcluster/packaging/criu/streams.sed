# SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
# Keeps the TCP connections without queued data in one image; see vz-streams.h.
#file criu/sk-tcp.c
28a #include "vz-streams.h"
188a if (vz_stream_fits(&tse)) return vz_stream_save(sk->sd.ino, &tse);
316c if ((empty_image(img) ? vz_stream_load(ii->ie->ino, &tse) : pb_read_one(img, &tse, PB_TCP_STREAM)) < 0)
