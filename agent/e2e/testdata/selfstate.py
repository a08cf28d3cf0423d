"""Puts itself and some children into unusual states, and prints all that they can read about themselves.

selfstate.py serve    prepares the state; creates /srv/self/ready
selfstate.py record   prints a JSON object of "subject/property" -> value
selfstate.py finish   prints what happens when the state is used up: data is read, lock holders die
selfstate.py keyrings X  reports its session keyring; creates /srv/self/X
selfstate.py hold X   holds one kind of state that a migration must refuse; creates /srv/self/X
"""
import ctypes, errno, fcntl, json, mmap, os, platform, resource, select, signal, socket, struct, sys, threading, time
from ctypes import byref, c_int, c_long, c_ulong, c_void_p, create_string_buffer
from socket import AF_INET, AF_INET6, AF_UNIX, SOCK_DGRAM, SOCK_SEQPACKET, SOCK_STREAM, SOL_SOCKET

DIR = "/srv/self"
GROUPS = ["239.1.2.4", "239.1.2.6", "232.1.2.3", "ff15::7", "ff35::8"]
IP, TCP, UDP, IPV6, NETLINK = 0, 6, 17, 41, 270
SYSCALLS = {
    "x86_64": dict(io_setup=206, io_submit=209, ioprio_set=251, ioprio_get=252, sched_getattr=315, get_robust_list=274, keyctl=250, add_key=248, mbind=237, get_mempolicy=239),
    "aarch64": dict(io_setup=0, io_submit=2, ioprio_set=30, ioprio_get=31, sched_getattr=275, get_robust_list=100, keyctl=219, add_key=217, mbind=235, get_mempolicy=236),
}[platform.machine()] | dict(mseal=462, landlock_create_ruleset=444, landlock_restrict_self=446)
libc = ctypes.CDLL(None, use_errno=True)


def call(name, *args):
    args = [c_long(a) if isinstance(a, int) else a for a in args]
    result = libc.syscall(c_long(SYSCALLS[name]), *args) if name in SYSCALLS else getattr(libc, name)(*args)
    if result < 0:
        raise OSError(ctypes.get_errno(), name)
    return result


def attempt(f, *args):
    """Returns the result of f, or the name of its error."""
    try:
        return f(*args)
    except OSError as e:
        return errno.errorcode.get(e.errno, "timeout")


def prctl(*args):
    return call("prctl", *(args + (0,) * (5 - len(args))))


def read(path):
    with open(path, errors="replace") as f:
        return f.read()


def become(uid, groups=()):
    os.setgroups(groups), os.setresgid(uid + 1, uid + 1, uid + 1), os.setresuid(uid, uid, uid)
    prctl(4, 1)  # dumpable, or it could not read all of /proc/self


def semop(semid, *ops):
    call("semop", semid, b"".join(struct.pack("Hhh", *op) for op in ops), len(ops))


def address(memory):
    return ctypes.addressof(ctypes.c_char.from_buffer(memory))


# What a process can read about itself.

def record_thread(out, name):
    me = "/proc/thread-self/"
    for line in read(me + "status").splitlines():
        key, _, value = line.partition(":")
        if not key.startswith(("Vm", "Rss")) and "ctxt" not in key:  # the others change all the time
            out[f"{name}/status {key}"] = value.strip()
    for file in "personality", "cgroup", "comm", "loginuid", "sessionid", "attr/current":
        out[f"{name}/{file}"] = attempt(read, me + file)
    out[f"{name}/start time"] = read(me + "stat").rpartition(")")[2].split()[19]
    out[f"{name}/ioprio"] = call("ioprio_get", 1, 0)
    attr, head, size = create_string_buffer(56), c_void_p(), c_ulong()
    call("sched_getattr", 0, attr, 56, 0), call("get_robust_list", 0, byref(head), byref(size))
    out[f"{name}/sched_attr"], out[f"{name}/robust list"] = attr.raw.hex(), head.value
    for what, option in dict(dumpable=3, keepcaps=7, securebits=27, timerslack=30, mce_kill=34, thp_disable=42, mdwe=66).items():
        out[f"{name}/prctl {what}"] = attempt(prctl, option)
    for what, option in dict(pdeathsig=2, subreaper=37).items():
        value = c_int()
        prctl(option, byref(value))
        out[f"{name}/prctl {what}"] = value.value


def record_socket(out, name, fd):
    s = socket.socket(fileno=fd)
    levels = {AF_INET: [IP], AF_INET6: [IP, IPV6], socket.AF_NETLINK: [NETLINK]}.get(s.family, [])
    if IP in levels:
        levels.append(TCP if s.type == SOCK_STREAM else UDP)
    # Not settings: counters, and options whose reading changes something or opens a descriptor.
    skip = {(SOL_SOCKET, n) for n in (4, 17, 26, 49, 55, 56, 59, 77)} | {(TCP, n) for n in (11, 12, 24, 26, 27, 28, 35)}
    for level in [SOL_SOCKET] + levels:
        for option in range(110):
            size = {(IP, 80): 16, (IPV6, 80): 28}.get((level, option), 64)  # SO_ORIGINAL_DST does not return its length
            value = "" if (level, option) in skip else attempt(s.getsockopt, level, option, size)
            if isinstance(value, bytes):
                out[f"{name}/option {level}:{option}"] = value.hex()
    if s.family == AF_UNIX:
        pid, uid, gid = struct.unpack("3i", s.getsockopt(SOL_SOCKET, socket.SO_PEERCRED, 12))
        out[f"{name}/peer"] = [pid if os.path.exists(f"/proc/{pid}") else "ended" if pid else "none", uid, gid]
        out[f"{name}/peer groups"] = repr(attempt(s.getsockopt, SOL_SOCKET, 59, 1024))
        out[f"{name}/unread"] = repr(attempt(fcntl.ioctl, fd, 0x541B, b"0000"))
    for group in GROUPS if s.type == SOCK_DGRAM and IP in levels else []:
        request, size = create_string_buffer(interface() + storage(group) + struct.pack("II", 0, 2), 400), c_int(400)
        if attempt(call, "getsockopt", fd, IPV6 if ":" in group else IP, 48, request, byref(size)) == 0:  # MCAST_MSFILTER
            out[f"{name}/membership in {group}"] = request.raw[136:].rstrip(b"\0").hex()
    out[f"{name}/address"] = repr((attempt(s.getsockname), attempt(s.getpeername)))
    s.detach()


def record_process(name, files, threads):
    out = {}
    record_thread(out, name)
    for thread, (ask, done) in threads.items():
        ask.out = out
        ask.release(), done.acquire()
    for file in "limits", "coredump_filter", "oom_score_adj", "cmdline", "environ", "timers", "uid_map", "gid_map":
        out[f"{name}/{file}"] = attempt(read, "/proc/self/" + file)
    for link in "cwd", "root", "exe", "ns/cgroup", "ns/ipc", "ns/mnt", "ns/net", "ns/pid", "ns/time", "ns/user", "ns/uts":
        out[f"{name}/link {link}"] = attempt(os.readlink, "/proc/self/" + link)
    out[f"{name}/itimer"] = signal.getitimer(signal.ITIMER_REAL)[1]
    out[f"{name}/descriptors"] = [fd for fd in range(200) if attempt(os.get_inheritable, fd) != "EBADF"]
    for what, file in files.items():
        subject = f"{name} {what}"
        if isinstance(file, mmap.mmap):
            entry = read("/proc/self/smaps").partition(f"\n{address(file):x}-")[2]
            out[f"{subject}/flags"] = sorted(set(entry.partition("VmFlags:")[2].split("\n")[0].split()) - {"sd", "ac"})
            mode = c_int()
            attempt(call, "get_mempolicy", byref(mode), 0, 0, address(file), 2)
            out[f"{subject}/memory policy"] = mode.value
            continue
        fd = file if isinstance(file, int) else file.fileno()
        st = os.fstat(fd)
        out[f"{subject}/owner"], out[f"{subject}/inode"] = [st.st_uid, st.st_gid, st.st_mode], [st.st_dev, st.st_ino]
        out[f"{subject}/signals"] = [fcntl.fcntl(fd, 16, bytes(8)).hex(), fcntl.fcntl(fd, 17, bytes(8)).hex(), fcntl.fcntl(fd, fcntl.F_GETSIG)]
        lines = [line.split() for line in read(f"/proc/self/fdinfo/{fd}").splitlines()]
        out[f"{subject}/position and flags"] = [w for w in lines if w[0] in ("pos:", "flags:")]
        out[f"{subject}/locks"] = sorted(w[2:5] + w[7:] for w in lines if w[0] == "lock:")
        out[f"{subject}/epoll"] = sorted(w[1:6] for w in lines if w[0] == "tfd:")
        if isinstance(file, socket.socket):
            record_socket(out, subject, fd)
    with mmap.mmap(-1, 4096) as new:
        out[f"{name}/new memory is locked"] = " lo " in read("/proc/self/smaps").partition(f"\n{address(new):x}-")[2].partition("VmFlags:")[2].split("\n")[0] + " "
    return out


def record_container():
    out = {}
    for table, mark in ("igmp", "0201E"), ("igmp6", "5" + "0" * 27):
        out[f"multicast/{table}"] = sorted(word for word in read("/proc/net/" + table).split() if mark in word)
    for table in "sem", "shm", "msg":
        head, *rows = [line.split() for line in read("/proc/sysvipc/" + table).splitlines()]
        for row in rows:
            out.update({f"sysv {table} {row[0]}/{column}": value for column, value in zip(head, row) if row[0] in ("7001", "7002") and column not in ("rss", "swap")})
    for top, _, names in os.walk("/sys/fs/cgroup"):
        if "selfstate" in top:
            out.update({f"cgroup {top} {name}/owner": os.stat(f"{top}/{name}")[4:6] for name in [".", "cgroup.procs"]})
    return out


# The state.

def options(s, *triples):
    for level, option, value in triples:
        attempt(s.setsockopt, level, option, value)  # an older kernel lacks some
    return s


def interface():
    return struct.pack("I4x", socket.if_nametoindex("eth0"))


def storage(a):
    family, layout = (AF_INET6, "H6x16s104x") if ":" in a else (AF_INET, "H2x4s120x")
    return struct.pack(layout, family, socket.inet_pton(family, a))


def ip_sockets(files):
    eth0, aton = socket.if_nametoindex("eth0"), socket.inet_aton
    tcp = [(TCP, 18, 7000), (TCP, 13, b"reno"), (TCP, 25, 4096), (TCP, 36, 1), (TCP, 7, 3), (TCP, 8, 20), (TCP, 1, 1), (SOL_SOCKET, 60, 1),
           (SOL_SOCKET, 47, 10**6), (SOL_SOCKET, 9, 1), (IP, 19, 1), (IP, 21, 2), (IP, 10, 3), (IP, 1, 16), (IPV6, 67, 32), (IPV6, 73, 2), (IPV6, 16, 9)]
    udp = [(UDP, 103, 1200), (UDP, 104, 1), (IP, 11, 1), (IP, 13, 1), (IP, 12, 1), (IP, 20, 1), (IP, 8, 1), (SOL_SOCKET, 40, 1), (SOL_SOCKET, 29, 1),
           (IP, 33, 7), (IP, 34, 0), (IP, 49, 0), (IP, 50, struct.pack("!I", eth0)), (IPV6, 25, 1), (IPV6, 66, 1), (IPV6, 51, 1), (IPV6, 74, 1), (IPV6, 18, 7),
           (IPV6, 19, 0), (IPV6, 17, eth0), (IPV6, 23, 3), (IPV6, 62, 1), (IPV6, 75, 1), (SOL_SOCKET, 44, 1)]
    for version, family, host in (4, AF_INET, "127.0.0.1"), (6, AF_INET6, "::1"):
        listener = socket.create_server((host, 0), family=family)
        files[f"tcp{version} connection"] = options(socket.create_connection(listener.getsockname()[:2]), *tcp)
        files[f"tcp{version} accepted connection"] = listener.accept()[0]
        files[f"tcp{version} listener"] = options(listener, *tcp, (TCP, 9, 5), (TCP, 23, 16), (TCP, 2, 1000))
        files[f"udp{version}"] = options(socket.socket(family, SOCK_DGRAM), *udp)
        files[f"udp{version}"].bind(("", 5000 + version))
        s = files[f"udp{version} member"] = socket.socket(family, SOCK_DGRAM)
        s.bind(("", 5010 + version))
        s.setsockopt(IP, 35, aton(f"239.1.2.{version}") + bytes(4) + struct.pack("i", eth0))
    s = files["udp4 member"]
    own = fcntl.ioctl(s, 0x8915, b"eth0".ljust(40, b"\0"))[20:24]
    s.setsockopt(IP, 32, own)
    s.setsockopt(IP, 38, aton("239.1.2.4") + own + aton("192.0.2.9"))  # blocks a source
    for source in "192.0.2.1", "192.0.2.2":
        s.setsockopt(IP, 39, aton("232.1.2.3") + own + aton(source))
    s = files["udp6 member"]
    s.setsockopt(IPV6, 20, socket.inet_pton(AF_INET6, "ff15::7") + struct.pack("i", eth0))
    s.setsockopt(IPV6, 46, interface() + storage("ff35::8") + storage("2001:db8::1"))
    files["netlink"] = options(socket.socket(socket.AF_NETLINK, socket.SOCK_RAW), (NETLINK, 3, 1), (NETLINK, 11, 1), (NETLINK, 12, 1))
    files["netlink"].bind((0, 0))


def locks(files):
    def create(name):
        files[name] = os.open(f"{DIR}/{name}", os.O_RDWR | os.O_CREAT)
        os.ftruncate(files[name], 8192)
        return files[name]
    fcntl.flock(create("flock"), fcntl.LOCK_EX)
    fcntl.flock(create("shared flock"), fcntl.LOCK_SH)
    fcntl.lockf(create("posix lock"), fcntl.LOCK_EX, 10, 5), fcntl.lockf(files["posix lock"], fcntl.LOCK_SH, 0, 100)
    fcntl.fcntl(create("ofd lock"), fcntl.F_OFD_SETLK, struct.pack("hhqqi4x", fcntl.F_WRLCK, 0, 3, 9, 0))
    os.close(create("lease"))
    files["lease"] = os.open(DIR + "/lease", os.O_RDONLY)
    fcntl.fcntl(files["lease"], fcntl.F_SETLEASE, fcntl.F_RDLCK)
    files["mapping of a locked file"] = mmap.mmap(create("posix lock on a mapped file"), 4096)
    fcntl.lockf(files["posix lock on a mapped file"], fcntl.LOCK_EX, 1, 128)
    fcntl.flock(create("lock on a deleted file"), fcntl.LOCK_EX), os.unlink(f"{DIR}/lock on a deleted file")


def epolls(files):
    poll = files["epoll"] = select.epoll()
    for name in "fired", "armed", "edge":
        files[name], files[name + " peer"] = socket.socketpair()
    files["fired peer"].send(b"x")
    poll.register(files["fired"], select.EPOLLIN | select.EPOLLONESHOT), poll.poll(0)
    for name, flag in ("armed", select.EPOLLONESHOT), ("edge", select.EPOLLET):
        poll.register(files[name], select.EPOLLIN | flag), files[name + " peer"].send(b"x")


def unix_listener(name, kind=SOCK_STREAM):
    s = socket.socket(AF_UNIX, kind)
    s.bind(f"{DIR}/{name}"), os.chmod(f"{DIR}/{name}", 0o777), s.listen(7)
    return s


def connect(name, kind=SOCK_STREAM):
    s = socket.socket(AF_UNIX, kind)
    s.connect(f"{DIR}/{name}")
    return s


def server(files):
    become(1200, [30, 31])
    listener = files["unix listener"] = unix_listener("server")
    packets = files["seqpacket listener"] = unix_listener("packets", SOCK_SEQPACKET)
    yield
    for name in "client", "ended client":
        files["unix connection from " + name] = options(listener.accept()[0], (SOL_SOCKET, socket.SO_SNDBUF, 30000))
    files["unix connection for packets"] = packets.accept()[0]
    s = files["unix connection from client"]
    s.send(b"for the client"), s.setblocking(False), s.set_inheritable(True)
    files["unix connection, duplicate"] = s.dup()
    files["epoll"] = select.epoll()
    files["epoll"].register(s, select.EPOLLIN | select.EPOLLET)
    files["datagram pair"], files["datagram pair, other end"] = socket.socketpair(AF_UNIX, SOCK_DGRAM)
    files["datagram pair"].send(b"one"), files["datagram pair"].send(b"two"), files["datagram pair"].bind("")
    files["unconnected datagram socket"] = options(socket.socket(AF_UNIX, SOCK_DGRAM), (SOL_SOCKET, 29, 1), (SOL_SOCKET, 76, 1), (SOL_SOCKET, 16, 1))
    files["unconnected datagram socket"].bind(f"{DIR}/datagrams")
    files["pipe"], files["pipe, other end"] = os.pipe()
    files["udp"] = socket.socket(AF_INET, SOCK_DGRAM)
    call("shmget", 7002, 4096, 0o1600), call("msgget", 7002, 0o1600)
    yield
    events = len(files["epoll"].poll(0))
    yield {name: [repr(attempt(files[name].recv, 99, socket.MSG_DONTWAIT)) for _ in range(3)] for name in
           ["unix connection from client", "unix connection from ended client", "unix connection for packets", "datagram pair, other end"]} | {"events": events}


def client(files):
    become(1300, range(2000, 2200))
    s = files["unix connection"] = connect("server")
    s.send(b"for the server"), fcntl.fcntl(s, fcntl.F_SETOWN, os.getpid()), fcntl.fcntl(s, fcntl.F_SETSIG, signal.SIGWINCH)
    fcntl.fcntl(s, fcntl.F_SETFL, os.O_ASYNC)
    if os.fork() == 0:
        connect("server").send(b"last words"), os._exit(0)
    os.wait()
    packets = files["unix connection for packets"] = connect("packets", SOCK_SEQPACKET)
    packets.send(b"first"), packets.send(b"second"), packets.shutdown(socket.SHUT_WR)
    yield
    yield
    peer = struct.unpack("3i", connect("server").getsockopt(SOL_SOCKET, socket.SO_PEERCRED, 12))
    yield {"data": repr(s.recv(99)), "owner of the listener": peer[1:]}


def in_flight(files):
    """Leaves everything pending that the kernel can hold for a socket, and uses it up at the end."""
    answer, later = os.urandom(300000), {}

    def pair(host, *listener_options, port=0, through=None):
        listener = socket.create_server((host, port), family=AF_INET6 if ":" in host else AF_INET)
        client = options(socket.socket(listener.family), (SOL_SOCKET, socket.SO_RCVBUF, 32768))
        options(listener, (SOL_SOCKET, socket.SO_SNDBUF, 400000), *listener_options)
        client.connect(through or listener.getsockname()), client.settimeout(20), listener.settimeout(20)
        return listener, client

    def rest(s):
        """Reads until the end or an error."""
        s.settimeout(20)
        data = b""
        while isinstance(last := attempt(s.recv, 1 << 16), bytes) and last:
            data += last
        return ["the answer" if data == answer else data[:20].decode("latin1"), last or "end"]

    def abort(s):
        options(s, (SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))).close()

    def serve_once(listener, client, request=b""):
        client.send(request)
        with listener.accept()[0] as s:
            s.sendall(s.recv(99))
        return rest(client)

    for version, host in (4, "127.0.0.1"), (6, "::1"):
        def keep(name, use, *args):
            later[f"{name} {version}"] = lambda: use(*args)
        for name, end in ("closed", socket.socket.close), ("shut down", lambda s: s.shutdown(socket.SHUT_WR)), ("unsent", lambda s: 0):
            listener, client = pair(host)
            server = listener.accept()[0]
            server.sendall(answer), end(server)
            keep(name, lambda server, client: (server.close(), rest(client))[1], server, client)
        listener, client = pair(host)
        server = options(listener.accept()[0], (TCP, socket.TCP_CORK, 1))
        server.send(b"corked"), keep("corked", lambda server, client: (server.close(), rest(client))[1], server, client)
        listener, client = pair(host)
        client.send(b"request"), keep("unaccepted", serve_once, listener, client)
        listener, client = pair(host)
        client.send(b"request"), client.close(), keep("abandoned", lambda listener: rest(listener.accept()[0]), listener)
        keep("half-open", serve_once, *pair(host, (TCP, socket.TCP_DEFER_ACCEPT, 3600)), b"request")
        for name in "reset", "reset after FIN":
            listener, client = pair(host)
            server = listener.accept()[0]
            server.send(b"part"), name == "reset" or server.shutdown(socket.SHUT_WR), abort(server)
            keep(name, lambda s: rest(s) + [s.getsockopt(SOL_SOCKET, socket.SO_ERROR)], client)
        client = socket.socket(listener.family)
        client.setblocking(False), client.connect_ex((host, 1))
        keep("refused", lambda s: errno.errorcode.get(s.getsockopt(SOL_SOCKET, socket.SO_ERROR)), client)
        listener, first = pair(host)
        listener.listen(0)  # the queue is full, so the next SYN gets no answer
        client = socket.socket(listener.family)
        client.setblocking(False), client.connect_ex(listener.getsockname())
        keep("connecting", lambda listener, first, client: (listener.accept(), listener.settimeout(70), client.settimeout(70),
                                                            serve_once(listener, client, b"request"))[3], listener, first, client)
        listener, client = pair(host, port=5080, through=(host, 5079))  # the test has added a rule that redirects it
        keep("redirected", lambda server, client: (client.send(b"request"), server.send(server.recv(9)), server.close(), rest(client))[3],
             options(listener.accept()[0], (SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", 20, 0))), client)
        s = socket.socket(listener.family, SOCK_DGRAM)
        s.bind((host, 0)), s.sendto(b"1", s.getsockname()), s.sendto(b"2", s.getsockname())
        keep("datagrams", attempt, s.recv, 9, socket.MSG_DONTWAIT)
    ours, theirs = socket.socketpair()
    ours.send(b"unread"), theirs.close()
    later["unix reset"] = lambda: rest(ours)
    carrier, sender = socket.socketpair()
    with open(DIR + "/in flight", "w+") as f:
        f.write("content"), f.flush(), socket.send_fds(sender, [b"x"], [f.fileno()])
    later["descriptor"] = lambda: sender and os.pread(socket.recv_fds(carrier, 1, 1)[1][0], 9, 0).decode()
    yield
    yield
    yield {name: attempt(use) for name, use in later.items()}


def confined(files):
    """Has every restriction that a process can put on itself."""
    prctl(24, 13), prctl(8, 1)  # drops CAP_NET_RAW from the bounding set; keeps capabilities
    os.setgroups([5]), os.setresgid(41, 42, 43), os.setresuid(1401, 1402, 1403)
    call("capset", struct.pack("II", 0x20080522, 0), struct.pack("6I", 0x500, 0x500, 0x400, 0, 0, 0))
    prctl(47, 2, 10), prctl(28, 0x3), prctl(38, 1), prctl(4, 1)  # ambient CAP_NET_BIND_SERVICE; securebits; no_new_privs
    program = create_string_buffer(struct.pack("HBBI", 6, 0, 0, 0x7FFF0000))  # allows everything
    prctl(22, 2, struct.pack("HP", 1, ctypes.addressof(program)))
    attempt(prctl, 65, 1), attempt(prctl, 53, 0, 8), attempt(prctl, 53, 1, 4)  # MDWE; speculation
    files["sealed memory"] = mmap.mmap(-1, 8192, mmap.MAP_PRIVATE)
    attempt(call, "mseal", address(files["sealed memory"]), 8192, 0)
    call("mlockall", 2)
    yield
    yield
    yield {}


def holder(files):
    """Holds locks that the kernel must release when it dies."""
    attr = create_string_buffer(16)
    libc.pthread_mutexattr_init(attr), libc.pthread_mutexattr_setpshared(attr, 1), libc.pthread_mutexattr_setrobust(attr, 1)
    for offset, protocol in (0, 0), (64, 1):  # the second inherits priorities
        libc.pthread_mutexattr_setprotocol(attr, protocol)
        libc.pthread_mutex_init(c_void_p(address(MUTEXES) + offset), attr), libc.pthread_mutex_lock(c_void_p(address(MUTEXES) + offset))
    semop(SEMAPHORES, (0, -1, 0x1000), (1, 2, 0x1000), (2, -1, 0))
    prctl(1, signal.SIGKILL), prctl(4, 0)
    yield
    yield
    yield {}


def main_process(files, threads):
    ip_sockets(files), locks(files), epolls(files)
    for name, advice in dict(dontdump=16, wipeonfork=18, dontfork=10).items():
        files[name] = mmap.mmap(-1, 8192, mmap.MAP_PRIVATE)
        files[name].madvise(advice)
    files["bound memory"], files["locked memory"] = mmap.mmap(-1, 8192), mmap.mmap(-1, 8192)
    attempt(call, "mbind", address(files["bound memory"]), 8192, 2, byref(c_ulong(1)), 64, 0), call("mlock", address(files["locked memory"]), 8192)
    cpus = sorted(os.sched_getaffinity(0))

    def worker(name, ask, done):
        os.sched_setaffinity(0, cpus[-1:]), call("ioprio_set", 1, 0, 3 << 13), prctl(29, 777000), prctl(15, b"worker")
        os.sched_setscheduler(0, os.SCHED_BATCH | os.SCHED_RESET_ON_FORK, os.sched_param(0)), os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), 7)
        attempt(prctl, 53, 0, 4)
        while ask.acquire():
            record_thread(ask.out, name), done.release()
    threads["thread"] = threading.Semaphore(0), threading.Semaphore(0)
    threading.Thread(target=worker, args=("thread", *threads["thread"]), daemon=True).start()
    os.sched_setaffinity(0, cpus[:1]), call("ioprio_set", 1, 0, 2 << 13 | 6), prctl(29, 123456), prctl(36, 1), prctl(41, 1), os.umask(0o27)
    for file, value in ("coredump_filter", "0x7"), ("oom_score_adj", "300"):
        with open("/proc/self/" + file, "w") as f:
            f.write(value)
    resource.setrlimit(resource.RLIMIT_NOFILE, (300, 400)), resource.setrlimit(resource.RLIMIT_CORE, (5, 6))
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR2]), signal.pthread_kill(threading.get_ident(), signal.SIGUSR2)
    signal.setitimer(signal.ITIMER_REAL, 9000, 8000), call("timer_create", 1, 0, byref(c_void_p()))


class Child:
    """Runs a role in a process of its own. The role yields after each of its two steps of preparation, and then its last words."""

    def __init__(self, role):
        (orders, self.orders), (self.answers, answers) = os.pipe(), os.pipe()
        self.pid = os.fork()
        if self.pid:
            self.answers = os.fdopen(self.answers)
            os.close(orders), os.close(answers)
            return
        files = {}
        steps, answers = role(files), os.fdopen(answers, "w", 1)
        while True:
            answer = next(steps) if os.read(orders, 1) == b"n" else record_process(role.__name__, files, {})
            print(json.dumps(answer), file=answers)

    def ask(self, order):
        os.write(self.orders, order)
        return json.loads(self.answers.readline())


def serve():
    global MUTEXES, SEMAPHORES
    MUTEXES, SEMAPHORES = mmap.mmap(-1, 4096), call("semget", 7001, 3, 0o1660)
    semop(SEMAPHORES, (0, 1, 0), (1, 1, 0), (2, 5, 0))
    children = {role.__name__: Child(role) for role in (server, client, in_flight, confined, holder)}
    for child in list(children.values()) * 2:
        child.ask(b"n")
    files, threads = {}, {}
    main_process(files, threads)
    os.mkfifo(DIR + "/orders"), os.mkfifo(DIR + "/answers"), open(DIR + "/ready", "w").close()
    while True:
        if read(DIR + "/orders") == "record":
            out = record_process("main", files, threads) | record_container()
            out["main/CPU time goes on"] = time.process_time() >= getattr(serve, "used", 0)
            serve.used = time.process_time()
            for child in children.values():
                out |= child.ask(b"r")
        else:
            out = {name: children[name].ask(b"n") for name in ("server", "client", "in_flight")}
            out["events"] = sorted(name for fd, _ in files["epoll"].poll(0) for name in ("fired", "armed", "edge") if files[name].fileno() == fd)
            os.kill(children["holder"].pid, signal.SIGKILL), os.waitpid(children["holder"].pid, 0)
            out["semaphores"] = [call("semctl", SEMAPHORES, i, 12) for i in range(3)]
            out["mutexes"] = [errno.errorcode.get(libc.pthread_mutex_trylock(c_void_p(address(MUTEXES) + offset))) for offset in (0, 64)]
        with open(DIR + "/answers", "w") as f:
            json.dump(out, f, sort_keys=True)


def keyrings():
    """Has two threads in the session keyring that systemd has made for the service. Each SIGUSR1 makes them write its serial number."""
    def report(name, asked):
        while asked.acquire():
            with open(f"{DIR}/keyring-{os.getpid()}-{name}", "w") as f:
                print(os.getpid(), call("keyctl", 0, -3, 0), file=f)
    asked = [threading.Semaphore(0), threading.Semaphore(0)]
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
    for name, semaphore in enumerate(asked):
        threading.Thread(target=report, args=(name, semaphore)).start()
    open(f"{DIR}/{sys.argv[2]}", "w").close()
    while signal.sigwait([signal.SIGUSR1]):
        for semaphore in asked:
            semaphore.release()


def hold(kind):
    """Each of these is harmless by itself."""
    if kind == "landlock":
        rules = call("landlock_create_ruleset", struct.pack("Q", 1 << 11), 8, 0)
        call("landlock_restrict_self", rules, 0), os.close(rules)
    elif kind == "key":
        call("add_key", b"user", b"test", b"value", 5, -2)
    elif kind == "md5":
        s = socket.create_server(("127.0.0.1", 0))
        s.setsockopt(TCP, 14, struct.pack("H2x4s120xBBHi80s", AF_INET, socket.inet_aton("192.0.2.1"), 0, 0, 4, 0, b"test"))
    elif kind == "datagram":
        s, sender = socket.socket(AF_UNIX, SOCK_DGRAM), socket.socket(AF_UNIX, SOCK_DGRAM)
        s.bind(""), sender.bind(""), sender.sendto(b"x", s.getsockname())
    elif kind in ("socket", "sentlease"):
        s, sender = socket.socketpair()
        with socket.socket(AF_UNIX) if kind == "socket" else open(DIR + "/sent", "w") as sent:
            if kind == "sentlease":
                fcntl.fcntl(sent, fcntl.F_SETLEASE, fcntl.F_WRLCK)
            socket.send_fds(sender, [b"x"], [sent.fileno()])
    elif kind == "mapping":
        fd = os.memfd_create("locked")
        os.ftruncate(fd, 4096)
        again = os.open(f"/proc/self/fd/{fd}", os.O_RDWR)
        fcntl.flock(again, fcntl.LOCK_EX), libc.mmap(None, c_long(4096), mmap.PROT_READ, mmap.MAP_SHARED, again, c_long(0)), os.close(again)
    elif kind == "lease":
        s = open(DIR + "/leased", "w")
        print("some text", file=s, flush=True), fcntl.fcntl(s, fcntl.F_SETLEASE, fcntl.F_WRLCK)
    elif kind == "unixreset":
        s = socket.socketpair()
        s[0].send(b"a"), s[1].send(b"b"), s[1].close()
    elif kind == "unixurgent":
        s = socket.socketpair()
        s[0].send(b"ab", socket.MSG_OOB)
    elif kind in ("urgent", "zerocopy", "errorqueue"):
        listener = socket.create_server(("127.0.0.1", 0))
        s = socket.create_connection(listener.getsockname()), listener.accept()
        option, flag = {"urgent": ((6, 1, 1), socket.MSG_OOB), "zerocopy": ((1, 60, 1), 0x4000000), "errorqueue": ((1, 37, 0x12), 0)}[kind]
        options(s[0], option).send(b"ab", flag)
    elif kind == "corked":
        s = socket.socket(AF_INET, SOCK_DGRAM)
        s.sendto(b"part", socket.MSG_MORE, ("127.0.0.1", 9))
    elif kind == "inotify":
        call("inotify_add_watch", call("inotify_init"), DIR.encode(), 0x100)  # the file below is created there
    elif kind == "dnotify":
        fcntl.fcntl(os.open(DIR, os.O_RDONLY), fcntl.F_NOTIFY, fcntl.DN_RENAME)
    elif kind == "poll":
        (r, w), context = os.pipe(), c_long()
        block = create_string_buffer(struct.pack("16xHhIQ32x", 5, 0, r, select.POLLIN))
        call("io_setup", 8, byref(context)), call("io_submit", context, 1, byref(c_long(ctypes.addressof(block)))), os.close(r)
    elif kind == "creator":
        become(1500)
        call("semget", 7003, 1, 0o1660)
    elif kind == "owner":
        become(1500)
        s = socket.socket(AF_INET, SOCK_DGRAM)
    open(f"{DIR}/{kind}", "w").close()
    signal.pause()


os.makedirs(DIR, exist_ok=True), os.chmod(DIR, 0o777)
if sys.argv[1] == "serve":
    serve()
elif sys.argv[1] == "keyrings":
    keyrings()
elif sys.argv[1] == "hold":
    hold(sys.argv[2])
else:
    with open(DIR + "/orders", "w") as f:
        f.write(sys.argv[1])
    print(read(DIR + "/answers"))
