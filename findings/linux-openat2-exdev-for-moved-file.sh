#!/bin/sh
# Linux 7.3: openat2 with RESOLVE_BENEATH fails with EXDEV for a plain name in the directory, if another process moves
# that file to another directory at the same moment. openat2(2) gives EXDEV for a path that escapes or crosses a mount,
# and EAGAIN for a race with a rename. This path does neither, and openat returns the file or ENOENT.
#
# Observed output, with the distinct results of each call:
#   openat: ENOENT opened
#   openat2: ENOENT EXDEV opened
#
# Needs python3 and two cores.
set -eu
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
mkdir "$tmp/dir"
touch "$tmp/dir/file"
cd "$tmp"
got=$(python3 - <<'PYTHON'
import ctypes, errno, os, struct

OPENAT2, RESOLVE_BENEATH = 437, 8
libc = ctypes.CDLL(None, use_errno=True)
directory = os.open("dir", os.O_PATH)
how = struct.pack("QQQ", os.O_PATH, 0, RESOLVE_BENEATH)
calls = {
    "openat": lambda: libc.openat(directory, b"file", os.O_PATH),
    "openat2": lambda: libc.syscall(OPENAT2, directory, b"file", how, ctypes.c_size_t(len(how))),
}
mover = os.fork()
if mover == 0:
    for _ in range(200_000):
        os.rename("dir/file", "file")
        os.rename("file", "dir/file")
    os._exit(0)

results = {name: set() for name in calls}
while os.waitpid(mover, os.WNOHANG)[0] == 0:
    for name, call in calls.items():
        fd = call()
        if fd >= 0:
            os.close(fd)
        results[name].add("opened" if fd >= 0 else errno.errorcode[ctypes.get_errno()])
for name, seen in results.items():
    print(name + ":", *sorted(seen))
PYTHON
)
echo "$got"
[ "$got" = "openat: ENOENT opened
openat2: ENOENT EXDEV opened" ]
