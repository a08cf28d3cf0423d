"""Leaves things queued, counted or pending in the kernel, and reports what a program gets when it uses them up.

Each scenario runs twice, each time in a process of its own. The first run is used up at once, and the second when
/srv/self/pending-go appears. The results are /srv/self/pending and /srv/self/pending-after, and must be equal.
"""
import ctypes, errno, fcntl, json, os, platform, select, signal, socket, struct, subprocess, termios, time, traceback, tty
from ctypes import addressof, byref, c_int, c_long, create_string_buffer

DIR = "/srv/self"
SYSCALLS = {
    "x86_64": dict(io_setup=206, io_getevents=208, io_submit=209, io_cancel=210, timer_create=222, timer_settime=223, timer_getoverrun=225),
    "aarch64": dict(io_setup=0, io_getevents=4, io_submit=2, io_cancel=3, timer_create=107, timer_settime=110, timer_getoverrun=109),
}[platform.machine()]
TIOCGPTN, TIOCGEXCL = 0x80045430, 0x80045440
libc = ctypes.CDLL(None, use_errno=True)
scenarios = []


def scenario(f):
    scenarios.append(f)


def call(name, *args):
    args = [c_long(a) if isinstance(a, int) else a for a in args]
    result = libc.syscall(c_long(SYSCALLS[name]), *args) if name in SYSCALLS else getattr(libc, name)(*args)
    if result < 0:
        raise OSError(ctypes.get_errno(), name)
    return result


def attempt(f, *args):
    try:
        return f(*args)
    except OSError as e:
        return errno.errorcode[e.errno]


def reads(fd, size=1 << 16):
    """Returns the results of reading until nothing more arrives."""
    os.set_blocking(fd, False)
    out = []
    while len(out) < 999 and select.select([fd], [], [], 0.1)[0]:
        out.append(attempt(os.read, fd, size))
        if isinstance(out[-1], str):
            break
    return out


def child(f):
    pid = os.fork()
    if pid == 0:
        try:
            f()
        finally:
            os._exit(0)
    return pid


def until(condition):
    while not condition():
        time.sleep(0.005)


def state(pid):
    with open(f"/proc/{pid}/stat") as f:
        return f.read().rpartition(")")[2].split()


class AIO:
    def __init__(self):
        self.context, self.block = c_long(), create_string_buffer(64)
        call("io_setup", 1000, byref(self.context))

    def submit(self, data, opcode, fd, buffer, size=0, counter=None):
        self.block.raw = struct.pack("QQHhIQQq8xII", data, 0, opcode, 0, fd, buffer, size, 0, counter is not None, counter or 0)
        call("io_submit", self.context, 1, byref(c_long(addressof(self.block))))

    def events(self, least):
        out = create_string_buffer(32 * 9)
        n = call("io_getevents", self.context, least, 9, out, struct.pack("qq", 5, 0))
        return sorted((data, block == addressof(self.block), result) for data, block, result, _ in struct.iter_unpack("QQqq", out.raw[:32 * n]))


@scenario
def aio_polls():
    aio, counter, pipes = AIO(), os.eventfd(0), [os.pipe() for _ in range(3)]
    for i, (r, _) in enumerate(pipes):
        aio.submit(i, 5, r, select.POLLIN, counter=counter if i else None)
    aio.block.raw = b"reused".ljust(64, b"\0")
    yield
    early = aio.events(0)
    os.write(pipes[0][1], b"x"), os.close(pipes[1][1])
    yield early, aio.block.value, aio.events(2), os.eventfd_read(counter), attempt(call, "io_cancel", aio.context, aio.block, 0), aio.events(1)


@scenario
def aio_unreaped_events():
    aio, null = AIO(), os.open("/dev/null", os.O_WRONLY)
    for i in range(ctypes.c_uint.from_address(aio.context.value + 4).value - 2):  # the next events wrap around the ring
        aio.submit(i, 1, null, addressof(aio.block), 1), aio.events(1)
    for i in range(5):
        aio.submit(i, 1, null, addressof(aio.block), i)
    yield
    aio.submit(5, 1, null, addressof(aio.block), 5)
    yield aio.events(6)


@scenario
def counters():
    large, timer = os.eventfd(0), call("timerfd_create", time.CLOCK_REALTIME, 0)
    os.eventfd_write(large, 1 << 40 | 7)
    call("timerfd_settime", timer, 1, struct.pack("4q", 3600, 0, int(time.time()) - 3 * 3600 - 9, 0), 0)
    select.select([timer], [], [])
    yield
    yield reads(large, 8), reads(timer, 8)


@scenario
def signals_and_overruns():
    queued, late, timer = signal.SIGRTMIN + 1, signal.SIGRTMIN + 2, c_int()
    signal.pthread_sigmask(signal.SIG_BLOCK, [queued, late, signal.SIGUSR1])
    fd = call("signalfd", -1, struct.pack("Q120x", 1 << queued - 1 | 1 << late - 1 | 1 << signal.SIGUSR1 - 1), 0)
    for value in 3, 1, 2:
        call("sigqueue", os.getpid(), queued, value), os.kill(os.getpid(), signal.SIGUSR1)
    call("timer_create", time.CLOCK_REALTIME, struct.pack("qii48x", 77, late, 0), byref(timer))
    call("timer_settime", timer.value, 1, struct.pack("4q", 3600, 0, int(time.time()) - 5 * 3600 - 9, 0), 0)
    until(lambda: late in signal.sigpending())
    yield
    yield [struct.unpack_from("I4xi20xI8xi", info) for info in reads(fd, 128)], call("timer_getoverrun", timer.value)


@scenario
def pipes_and_messages():
    r, w = os.pipe()
    fcntl.fcntl(w, fcntl.F_SETPIPE_SZ, 1 << 18), os.write(w, b"p" * 200000)
    os.mkfifo(name := f"{DIR}/fifo-{os.getpid()}")
    fifo, queue, message = os.open(name, os.O_RDONLY | os.O_NONBLOCK), call("msgget", 0, 0o600), create_string_buffer(16)
    with open(name, "w") as f:
        f.write("from a writer that has left")
    for kind in 2, 1, 2:
        call("msgsnd", queue, struct.pack("q8s", kind, b"message"), 8, 0)
    yield
    messages = [(call("msgrcv", queue, message, 8, 0, 0o4000), message.raw) for _ in range(3)]
    yield len(b"".join(reads(r))), os.read(fifo, 99), os.read(fifo, 99), messages


@scenario
def lock_waiters():
    (r, w), held = os.pipe(), []
    for lock in fcntl.flock, fcntl.lockf:
        held.append(open(name := f"{DIR}/{lock.__name__}-{os.getpid()}", "w"))
        lock(held[-1], fcntl.LOCK_EX)
        pid = child(lambda: os.write(w, repr(attempt(lock, open(name, "w"), fcntl.LOCK_EX)).encode()))
        until(lambda: state(pid)[0] == "S")
    yield
    early = reads(r)
    fcntl.flock(held[0], fcntl.LOCK_UN), fcntl.lockf(held[1], fcntl.LOCK_UN), os.wait(), os.wait()
    yield early, reads(r)


@scenario
def unreported_children():
    pids = child(lambda: os._exit(3)), child(lambda: os.kill(os.getpid(), signal.SIGKILL)), child(lambda: os.kill(os.getpid(), signal.SIGSTOP))
    until(lambda: [state(pid)[0] for pid in pids] == ["Z", "Z", "T"])
    yield
    yield [os.waitpid(pid, os.WUNTRACED | os.WNOHANG)[1] for pid in pids]


@scenario
def unreported_continuation():
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCHLD, signal.SIGCONT])
    pid = child(lambda: (os.kill(os.getpid(), signal.SIGSTOP), signal.sigwait([signal.SIGCONT]), time.sleep(999)))
    os.waitpid(pid, os.WUNTRACED), signal.sigwait([signal.SIGCHLD]), os.kill(pid, signal.SIGCONT), signal.sigwait([signal.SIGCHLD])
    until(lambda: state(pid)[0] == "S")
    yield
    with open(f"/proc/{pid}/status") as f:
        yield os.waitpid(pid, os.WCONTINUED | os.WNOHANG)[1], signal.sigpending(), [line for line in f if "Pnd:" in line]


def fill(fd):
    """Writes until a terminal is full, and returns what it has taken. Its capacity varies."""
    os.set_blocking(fd, False)
    taken = b""
    while select.select([], [fd], [], 0.05)[1]:
        line = b"%300d\n" % len(taken)
        taken += line[:os.write(fd, line)]
    return taken


@scenario
def terminal_queues():
    ptys = {name: os.openpty() for name in ["lines", "raw", "full output", "full input", "stopped", "suspended", "closed"]}
    master, slave = ptys["lines"]
    os.write(slave, b"prompt\n"), os.write(master, b"one\r\x04two\x04quoted \x16\x03\x16\n\nunfinishex")
    again = os.open(os.ttyname(slave), os.O_RDONLY | os.O_NOCTTY)
    fcntl.ioctl(slave, termios.TIOCEXCL)
    tty.setraw(ptys["raw"][1]), os.write(ptys["raw"][0], bytes(range(256)))
    tty.setraw(ptys["full input"][1])
    written = fill(ptys["full output"][1]).replace(b"\n", b"\r\n"), fill(ptys["full input"][0])
    os.write(ptys["stopped"][0], b"\x13"), termios.tcflow(ptys["suspended"][1], termios.TCOOFF)
    os.write(ptys["closed"][1], b"last words\n"), os.close(ptys["closed"][1])
    time.sleep(0.1)
    yield
    out = {"lines": [reads(master), reads(again), os.write(master, b"\x7fd\n"), reads(slave), fcntl.ioctl(slave, TIOCGEXCL, b"0000")]}
    out["raw"], out["closed"] = [reads(fd) for fd in ptys["raw"]], reads(ptys["closed"][0])
    out["full"] = b"".join(reads(ptys["full output"][0])) == written[0], b"".join(reads(ptys["full input"][1])) == written[1]
    for name in "stopped", "suspended":
        master, slave = ptys[name]
        os.set_blocking(slave, False)
        out[name] = attempt(os.write, slave, b"a"), os.write(master, b"\x11"), reads(master), attempt(os.write, slave, b"b")
    yield out


@scenario
def sessions():
    """Has a shell with a nested shell and its job, and processes that have /dev/tty open without a terminal."""
    (go, start), (results, report), (ready, done) = os.pipe(), os.pipe(), os.pipe()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the signals of zombies would count in SigQ of selfstate.py
    unused = [os.openpty() for _ in range(40)]  # a high number
    (master, slave), (hung_master, hung_slave) = os.openpty(), os.openpty()
    for pair in unused:
        os.close(pair[0]), os.close(pair[1])
    fcntl.ioctl(master, termios.TIOCSWINSZ, struct.pack("4H", 24, 80, 0, 0))

    def member(name, fd, use=lambda: None):
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGWINCH, signal.SIGINT, signal.SIGTTOU]), os.close(master)
        os.write(done, b"x"), os.read(go, 1)
        fresh, foreground = attempt(os.open, "/dev/tty", os.O_RDWR), attempt(os.tcgetpgrp, fd)
        seen = [name, isinstance(fresh, int), foreground if isinstance(foreground, str) else foreground == os.getpgrp()]
        seen += [attempt(os.write, fd, b"."), os.get_blocking(fd), sorted(signal.sigpending()), use()]
        os.write(report, repr(seen).encode() + b"\n"), time.sleep(999)

    def shell():
        os.close(hung_master), os.setsid(), fcntl.ioctl(slave, termios.TIOCSCTTY, 0), signal.signal(signal.SIGTTOU, signal.SIG_IGN)
        fd = os.open("/dev/tty", os.O_RDWR)
        child(lambda: (os.setsid(), member("other session", fd)))
        child(lambda: (fcntl.ioctl(fd, termios.TIOCNOTTY), member("detached", fd)))
        child(lambda: child(lambda: member("orphan", fd)))

        def job():
            os.setpgid(0, 0), os.tcsetpgrp(fd, os.getpid())
            own = os.open("/dev/tty", os.O_RDONLY | os.O_NONBLOCK)
            member("job", own, lambda: reads(own))
        child(lambda: (os.setpgid(0, 0), child(job), member("nested shell", fd)))
        member("shell", fd)

    def hung_up():
        os.close(hung_master), os.setsid(), fcntl.ioctl(hung_slave, termios.TIOCSCTTY, 0), signal.signal(signal.SIGHUP, signal.SIG_IGN)
        fd = os.open("/dev/tty", os.O_RDWR)
        os.close(hung_slave), member("hung up", fd, lambda: attempt(os.read, fd, 1))
    child(shell), child(hung_up)
    for _ in range(7):
        os.read(ready, 1)
    os.close(hung_master), os.close(hung_slave)
    yield
    os.write(master, b"\x03"), reads(master), os.write(master, b"typed\n"), reads(master), os.write(start, b"x" * 7)
    with os.fdopen(results) as lines:
        yield sorted(lines.readline() for _ in range(7)), b"".join(reads(master)), fcntl.ioctl(master, TIOCGPTN, b"0000") > b"\x27"


@scenario
def tunnels():
    n = 2 if os.path.exists(DIR + "/pending-first") else 1
    open(DIR + "/pending-first", "w").close()

    def ip(line):
        return subprocess.run(["ip"] + line.replace("N", str(n)).split(), check=True, capture_output=True, text=True).stdout

    def attach(name, flags):
        fd = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        fcntl.ioctl(fd, 0x400454CA, struct.pack("16sH22x", f"{name}{n}".encode(), flags))
        return fd

    def describe():
        links = [link for name in ("vpn", "tap", "idle") for link in json.loads(ip(f"-j -d address show {name}N"))]
        facts = {f"{link['ifname']} {a['local']}/{a['prefixlen']}" for link in links for a in link.pop("addr_info")}
        facts |= {f"{link['ifname']} {key} {value}" for link in links for key, value in link.items() if key != "operstate"}  # UNKNOWN becomes UP
        return facts | set((ip("route show dev vpnN") + ip("-6 route show dev vpnN")).splitlines())
    queues = [attach("vpn", 0x5101) for _ in range(3)]  # TUN, no packet information, multi-queue, virtio header
    fcntl.ioctl(queues[0], 0x400454D8, c_int(12)), fcntl.ioctl(queues[0], 0x400454D0, 0x7)  # header size; offloads
    fcntl.ioctl(queues[2], 0x400454D9, struct.pack("16sH22x", b"", 0x400))  # detaches the queue
    unattached, poll = os.open("/dev/net/tun", os.O_RDWR), select.epoll()
    for fd in queues[:2]:
        poll.register(fd, select.EPOLLIN | select.EPOLLET)
    for line in ["tuntap add tapN mode tap pi user 1000 group 1001", "tuntap add idleN mode tun", "link set tapN up",
                 "link set vpnN up mtu 1420 txqueuelen 100", "address add 10.8.N.1/24 dev vpnN", "address add fd08:N::1/64 dev vpnN",
                 "address add 10.9.N.1/24 dev idleN", "route add 10.10.N.0/24 via 10.8.N.2"]:
        ip(line)
    tap, udp = attach("tap", 0x2), socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    until(lambda: "fe80" in ip("address show tapN") and "fe80" in ip("address show vpnN"))
    udp.connect((f"10.10.{n}.5", 9))
    before = describe()
    yield
    after = describe()
    for fd in queues[:2]:
        reads(fd)
    poll.poll(0), udp.send(b"x" * 100)
    packets = [p for fd, _ in poll.poll(5) for p in reads(fd) if p.endswith(b"xxx")]
    for fd in queues + [tap]:
        os.close(fd)
    left = [os.path.exists(f"/sys/class/net/{name}{n}") for name in ("vpn", "tap", "idle")]
    yield sorted(before ^ after), [(len(p), p[0]) for p in packets], left, attempt(os.read, unattached, 1)


def start(prepare):
    """Returns a function that lets the scenario finish, and one that returns its result."""
    (go, release), (results, report) = os.pipe(), os.pipe()

    def run():
        try:
            steps = prepare()
            next(steps), os.write(report, b"\n"), os.read(go, 1)
            result = repr(next(steps))
        except BaseException:
            result = f"failed in process {os.getpid()}: {traceback.format_exc()!r}"
        os.write(report, result.encode() + b"\n")
    child(run), os.close(go), os.close(report)
    lines = os.fdopen(results)
    prepared = lines.readline().strip()
    return lambda: prepared or os.write(release, b"x"), lambda: prepared or lines.readline().strip()


def finish(started, name):
    for release, _ in started:
        release()
    with open(DIR + "/pending.new", "w") as f:
        json.dump({s.__name__: result() for s, (_, result) in zip(scenarios, started)}, f)
    os.rename(DIR + "/pending.new", f"{DIR}/{name}")


os.makedirs(DIR, exist_ok=True)
first, second = [start(s) for s in scenarios], [start(s) for s in scenarios]
finish(first, "pending")
until(lambda: os.path.exists(DIR + "/pending-go"))
finish(second, "pending-after")
