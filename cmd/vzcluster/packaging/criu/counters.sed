# SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
# Keeps counts that CRIU loses.
#file criu/eventfd.c
# The argument of eventfd has only 32 bits.
76c tmp = eventfd(0, 0);
81a if (eventfd_write(tmp, info->efe->counter)) goto err_close;
#file criu/pie/restorer.c
# In the notification post-restore, the agent starts the POSIX timers that have overruns. Those send their signal again,
# and must stay as they are. So the saved signals of timers are queued in a second pass, after that notification.
478a static bool vz_timer_runs(int id) { struct itimerspec t = {}; sys_timer_gettime(id, &t); return t.it_interval.tv_sec || t.it_interval.tv_nsec; }
479s/bool group/bool group, bool timers/
485a if ((info->si_code == SI_TIMER) != timers || (timers && vz_timer_runs(info->si_timerid))) continue;
804s/false)/false, false)/
807a if (restore_signals(args->siginfo, args->siginfo_n, false, true)) goto core_restore_end;
1347a if (vz_timer_runs(rt->spt.it_id)) continue;
2250,2254s/\(true\|false\));/\1, false);/
2258a if (restore_signals(args->siginfo, args->siginfo_n, true, true) || restore_signals(args->t->siginfo, args->t->siginfo_n, false, true)) goto core_restore_end;
