"""A server with the state that a clone with memory must keep, replace or end. Its arguments are its own address and
that of a server outside. It answers each connection with one line of JSON."""
import ctypes, json, os, socket, ssl, sys

own, outside = sys.argv[1:]
gnutls = ctypes.CDLL("libgnutls.so.30")


def random_bytes():
    drawn = {"openssl": ssl.RAND_bytes(16).hex(), "getrandom": os.urandom(16).hex()}
    for level in 0, 2:  # nonces and keys
        buffer = ctypes.create_string_buffer(16)
        assert gnutls.gnutls_rnd(level, buffer, 16) == 0
        drawn[f"gnutls{level}"] = buffer.raw.hex()
    return drawn


def state_of(connection):
    try:
        return "data" if connection.recv(1, socket.MSG_DONTWAIT | socket.MSG_PEEK) else "closed"
    except BlockingIOError:
        return "open"
    except ConnectionResetError:
        return "reset"


listener = socket.create_server((own, 7000))
dual = socket.create_server(("::", 7001), family=socket.AF_INET6, dualstack_ipv6=True)
near = socket.create_connection((own, 7001))
far = dual.accept()[0]
waiting = socket.create_connection((own, 7001))  # nobody accepts it
external = socket.create_connection((outside, 22))
external.recv(1, socket.MSG_PEEK)  # the greeting stays unread
idle = socket.create_connection((outside, 22))  # its error stays unread
multicast = socket.socket(type=socket.SOCK_DGRAM)
multicast.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, socket.inet_aton(own))

deleted = open("/srv/deleted", "w")
os.fchown(deleted.fileno(), 33, 34)
os.unlink("/srv/deleted")
shared_memory = open("/dev/shm/kept", "w")
random_bytes()
open("/run/cloned.ready", "w").close()

requests = 0
while True:
    client = listener.accept()[0]
    requests += 1
    near.sendall(b"x")
    info = os.fstat(deleted.fileno())
    client.sendall(json.dumps({
        "requests": requests, "random": random_bytes(), "internal": far.recv(1).decode(),
        "external": state_of(external), "owner": f"{info.st_uid}:{info.st_gid}", "hostname": socket.gethostname(),
    }).encode() + b"\n")
    client.close()
