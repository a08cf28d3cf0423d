#!/bin/sh
# CRIU 4.2.1 (Debian 4.2.1-1): a restore with --file-locks succeeds, but loses a POSIX lock on a file that the
# process has also mapped. A lock on an unmapped file is preserved. SQLite's -shm file is both locked and mapped.
#
# Observed output:
#   before: mapped=locked plain=locked
#   after: mapped=free plain=locked
#
# Needs root, x86-64, mmdebstrap and python3.
set -eu
# Run in a new PID namespace, so that all processes are killed when the script exits.
[ $$ = 1 ] || exec unshare --pid --fork --mount-proc --ipc --kill-child sh "$0"
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
cd "$tmp"
mmdebstrap --quiet --variant=extract --aptopt='Acquire::Check-Valid-Until "false"' --include=criu=4.2.1-1 sid root
lib=$tmp/root/usr/lib/x86_64-linux-gnu
criu() { "$lib/ld-linux-x86-64.so.2" --library-path "$lib" "$tmp/root/usr/sbin/criu" "$@"; }
wait_for() { for _ in $(seq 100); do [ ! -e "$1" ] || return 0; sleep 0.1; done; echo "$1 did not appear" >&2; exit 1; }
mkdir images

cat >holder.py <<'PY'
import fcntl, mmap, os, time
os.closerange(3, 1024)
files = {name: open(name, "w+b") for name in ("mapped", "plain")}
files["mapped"].truncate(4096)
mapping = mmap.mmap(files["mapped"].fileno(), 4096)
for f in files.values():
    fcntl.lockf(f, fcntl.LOCK_EX)
open("ready", "w").close()
time.sleep(60)
PY
cat >probe.py <<'PY'
import fcntl
def state(name):
    with open(name, "r+b") as f:
        try:
            fcntl.lockf(f, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            return "locked"
    return "free"
print(*(f"{name}={state(name)}" for name in ("mapped", "plain")))
PY
setsid python3 holder.py </dev/null >/dev/null 2>&1 &
pid=$!
wait_for ready
before=$(python3 probe.py)
criu dump --tree $pid --images-dir images --file-locks
wait $pid 2>/dev/null || :
criu restore --images-dir images --file-locks --restore-detached
after=$(python3 probe.py)
printf 'before: %s\nafter: %s\n' "$before" "$after"
[ "$before" = "mapped=locked plain=locked" ] && [ "$after" = "mapped=free plain=locked" ]
