# SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
# Does less work per process and per thread, with the same result. See vz-quick.c and vz-quick-*.h.
#file criu/cgroup.c
755a #include "vz-quick-cgroup.h"
703i if (vz_quick_walked(cc)) continue;
659a static bool vz_quick_walked(struct cg_ctl *cc);
779a if (item && item != root_item) vz_quick_copy_prefixes(&ctls);
1261c static int move_in_cgroup(CgSetEntry *se, CgSetEntry *from)
1272a if (vz_quick_is_in(ce, from)) continue;
1377c return move_in_cgroup(se, parent ? find_rst_set_by_id(current_cgset) : NULL);
#file criu/seccomp.c
296a #include "vz-quick-seccomp.h"
323a if (vz_quick_reuse_chain(entry)) continue;
341a se.n_seccomp_filters = img_filter_pos;
# Freeing the image would make each process copy its pages.
386,392d
495d
#file criu/cr-dump.c
380a #include "vz-quick.h"
384a if (vz_quick_read_rlimits(pid, rls)) return 0;
# The agent waits for the notification "pre-dump" before it freezes the container. All set-up therefore comes first.
2009,2013d
2051a if ((pre_dump_ret = run_scripts(ACT_PRE_DUMP))) { pr_err("Pre dump script failed with %d!\\n", pre_dump_ret); goto err; }
#file criu/parasite-syscall.c
45a #include "vz-quick.h"
217c vz_quick_pin(pid); ret = compel_run_in_thread(tctl, PARASITE_CMD_DUMP_THREAD); ret = vz_quick_unpin(pid) ?: ret;
#file compel/src/lib/infect.c
217i #include "../../../criu/include/vz-quick-compel.h"
871a vz_quick_pin(pid);
1558s/compel_stop_on_syscall(1,/vz_quick_stop_on_syscall(pid, 1,/
1600a if (vz_quick_unpin(ctl->rpid)) return -1;
1695s/compel_stop_on_syscall(1,/vz_quick_stop_on_syscall(pid, 1,/
# The function gets the thread to wait for, because wait4 for any thread looks at all of them.
1775c int compel_stop_on_syscall(int tasks, const int nr, const int compat) { return vz_quick_stop_on_syscall(-1, tasks, nr, compat); }\
int vz_quick_stop_on_syscall(pid_t which, int tasks, const int sys_nr, const int sys_nr_compat)
1784s/-1/which/
#file criu/cr-restore.c
125a #include "vz-quick.h"
1740a if (!root_seized && vz_quick_seize(item, pid)) continue;
1831a if (vz_quick_interrupt_all()) return -1;
1848,1851d
2238c ret = vz_quick_stop_all();
1867c static int finalize_restore(void)
1885i vz_quick_pin(pid);
1887a if (vz_quick_unpin(pid)) return -1;
1898a return 0;
2244c if (finalize_restore()) goto out_kill_network_unlocked;
