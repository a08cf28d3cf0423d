"""Blocks in each kind of wait, once in a main thread and once in another thread.

A wait that returns appends "KIND THREAD SECONDS ERRNO" to /run/waits.log. The timeout in seconds is the first argument.
Further arguments select kinds. The calls go through ctypes, because Python's own functions retry after EINTR.
"""
import ctypes as c, os, signal, socket, struct, sys, threading, time

libc = c.CDLL(None, use_errno=True)
seconds = int(sys.argv[1])
timespec = lambda s=seconds: (c.c_long * 2)(s, 0)
syscall = lambda *args: libc.syscall(*(c.c_long(a) if isinstance(a, int) else a for a in args))
semaphore = lambda: (libc.semget(0, 1, 0o600), (c.c_short * 3)(0, -1, 0), 1)


def recv():
    a, b = socket.socketpair()
    a.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", seconds, 0))
    libc.recv(a.fileno(), c.create_string_buffer(1), 1, 0)


kinds = {
    "sleep": lambda: libc.sleep(seconds),
    "nanosleep": lambda: syscall(35, timespec(), timespec(0)),
    "clock_nanosleep": lambda: c.set_errno(libc.clock_nanosleep(1, 0, timespec(), timespec(0))),
    "usleep": lambda: libc.usleep(seconds * 1000000),
    "poll": lambda: libc.poll(None, 0, seconds * 1000),
    "poll_forever": lambda: libc.poll(None, 0, -1),
    "select": lambda: libc.select(0, None, None, None, timespec()),
    "epoll_wait": lambda: libc.epoll_wait(libc.epoll_create(1), c.create_string_buffer(16), 1, seconds * 1000),
    "semop": lambda: libc.semop(*semaphore()),
    "semtimedop": lambda: libc.semtimedop(*semaphore(), timespec()),
    "sigtimedwait": lambda: libc.sigtimedwait((c.c_ulong * 16)(1 << signal.SIGUSR2 - 1), None, timespec()),
    "futex": lambda: syscall(202, (c.c_int * 1)(), 128, 0, timespec()),
    "futex_absolute": lambda: syscall(202, (c.c_int * 1)(), 137, 0, timespec(int(time.monotonic()) + seconds + 1), 0, -1),
    "recv": recv,
}


def wait(kind, thread):
    began = time.monotonic()
    c.set_errno(0)
    kinds[kind]()
    with open("/run/waits.log", "a") as log:
        print(kind, thread, round(time.monotonic() - began, 1), c.get_errno(), file=log)


open("/run/waits.log", "w").close()
signal.signal(signal.SIGUSR1, lambda *_: None)
for kind in sys.argv[2:] or kinds:
    if os.fork() == 0:
        threading.Thread(target=wait, args=(kind, "other")).start()
        wait(kind, "main")
        sys.exit()
open("/run/waits.ready", "w").close()
time.sleep(9999)
