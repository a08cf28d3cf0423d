# SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
# Calls vz-stage.c and vz-stage-restorer.h.
#file criu/include/restorer.h
26a #include "vz-stage.h"
169a struct vz_stage_args vz_stage;
#file criu/cr-restore.c
359a if (vz_stage_select()) return -1;
713a if (vz_stage_prepare(pid, &ta->vz_stage)) return -1;
1183a if (vz_stage_before_fork(item)) return -1;
1241a vz_stage_after_fork(item);
1552a if (vz_stage_forked(current)) goto err;
2419a if (vz_stage_begin()) goto err;
3351a RST_MEM_FIXUP_PPTR(task_args->vz_stage.runs);
#file criu/mem.c
37a #include "vz-stage.h"
1189a if (vz_stage_covers(vpid(t), va, &len)) { pr->skip_pages(pr, len); va += len; i += len / PAGE_SIZE - 1; continue; }
#file criu/shmem.c
29a #include "vz-stage.h"
475a if (vz_stage_release(shmid)) return -1;
494c if (vz_stage_read(&pr, shmid, vaddr, nr_pages, addr)) { ret = -1; break; }
#file criu/memfd.c
24a #include "vz-stage.h"
277c fd = vz_stage_memfd(mie->shmid, mie->size, mie->name, flags);
#file criu/pie/restorer.c
1391i #include "vz-stage-restorer.h"
1410,1422s/sys_munmap/vz_stage_munmap/
1807a if (vz_stage_start(args, bootstrap_start, bootstrap_len)) goto core_restore_end;
1886a if (vz_stage_move()) goto core_restore_end;
1897a vz_stage_populate(iovs, nr);
#file criu/pagemap.c
# An entry with flag 64 says where its pages are in the pages file, in a field that CRIU no longer uses.
131a if (pr->pe->flags & 64) pr->pi_off = (off_t)pr->pe->compat_nr_pages * PAGE_SIZE;
