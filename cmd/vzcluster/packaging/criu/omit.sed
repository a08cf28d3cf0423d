# SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
# Lets the page server read memory itself; see vz-omit.h.
#file criu/page-xfer.c
29a #include "vz-omit.h"
149s/if (/if (vz_omit_flush(sk) || /
189c ret = vz_omit_send(p, xfer->sk, left);
212c return vz_omit_queue(xfer->sk, &pi, sizeof(pi));
# The next command reports a failure.
216a vz_omit_flush(xfer->sk);
224a .nr_pages = VZ_OMIT_OFFER, .vaddr = vz_omit_birth,
247a if ((vz_omit_granted = has_parent == VZ_OMIT_GRANT)) return 0;
#file criu/mem.c
34a #include "vz-omit.h"
501a if (vz_omit_wanted(vma)) return vz_omit_mapping(pp, vma);
#file criu/shmem.c
29a #include "vz-omit.h"
752a vz_omit_identify(fd);
758a if (vz_omit_granted) { ret = vz_omit_segment(&xfer, nrpages); goto err_xfer; }
