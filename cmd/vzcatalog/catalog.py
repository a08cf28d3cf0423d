"""Runs the client of one program of the catalog, and holds what several clients share.

    catalog.py DIRECTORY ADDRESS
    catalog.py DIRECTORY            # only prints whether the client has stored(): true or false

DIRECTORY/client.py defines a class Client. Its constructor connects to the address. request(n) sends request number n
and raises an exception unless the answer is right. If the program stores data, stored() returns the number of the last
request that it holds. close() is optional. A client never repeats a request over TCP, and never reconnects after an
error.

The first line of the output has the result of stored() and the nanoseconds until that first answer. Each further line
has the number of a request that succeeded. The client ends after its current request when its input ends, and at once
when it reads a line.
"""

import contextlib
import hashlib
import http.client
import importlib
import os
import signal
import socket
import sys
import threading
import time

TIMEOUT = 120  # seconds; an emulated machine is slow
INTERVAL = 0.02  # seconds between requests
PAYLOAD_SIZE = 1024


def expect(got, want):
    if got != want:
        raise AssertionError(f"got {got!r:.300}, want {want!r:.300}")


def payload(n):
    """Returns PAYLOAD_SIZE characters of text that differs for each request."""
    return hashlib.sha256(str(n).encode()).hexdigest() * 16


class HTTP:
    """One connection that is kept for as long as the server allows."""

    port = 80

    def __init__(self, address):
        self.address = address
        self.connection = http.client.HTTPConnection(address, self.port)

    def fetch(self, path, method="GET", body=None, headers={}, status=200):
        self.connection.request(method, path, body, headers)
        response = self.connection.getresponse()
        content = response.read()
        if response.status != status:
            raise AssertionError(f"{method} {path}: status {response.status}: {content!r:.500}")
        return content

    def disconnect(self):
        """Returns when the server has closed the connection too, so that a tunnel may end."""
        if self.connection.sock:
            self.connection.sock.shutdown(socket.SHUT_WR)
            self.connection.sock.recv(1)
        self.connection.close()


class Files(HTTP):
    """Downloads small.txt and large.txt, which hold the output of `seq 100` and `seq 200000`."""

    prefix = ""
    contents = {
        name: "".join(f"{i}\n" for i in range(1, lines + 1)).encode()
        for name, lines in (("small.txt", 100), ("large.txt", 200000))
    }

    def request(self, n):
        name = "large.txt" if n % 5 == 4 else "small.txt"
        expect(self.fetch(f"{self.prefix}/{name}"), self.contents[name])


class Counter(HTTP):
    """Uses an application that counts POST requests, and answers every request with the count."""

    path = "/"

    def request(self, n):
        expect(int(self.fetch(self.path, "POST", b"")), n)

    def stored(self):
        return int(self.fetch(self.path))


class Table:
    """Commits rows to the SQL table requests. A subclass opens self.connection."""

    def request(self, n):
        self.connection.cursor().execute("insert into requests values (%s, %s)", (n, payload(n)))
        self.connection.commit()

    def stored(self):
        cursor = self.connection.cursor()
        cursor.execute("select n, payload from requests order by n")
        rows = list(cursor.fetchall())
        expect(rows, [(n, payload(n)) for n in range(1, len(rows) + 1)])
        return len(rows)

    def close(self):
        self.connection.close()


def ask_over_udp(query, address):
    """Sends a DNS query as a resolver does: again after each second, because a datagram may be lost."""
    import dns.query

    with socket.socket(type=socket.SOCK_DGRAM) as sender:
        sender.setblocking(False)
        for _ in range(TIMEOUT):
            with contextlib.suppress(dns.exception.Timeout):
                return dns.query.udp(query, address, timeout=1, sock=sender)
    raise TimeoutError("no answer over UDP")


class Zone:
    """Updates the TXT record last.example.com over TCP, and asks for it over UDP. It needs python3-dnspython."""

    def __init__(self, address):
        self.address = address

    def request(self, n):
        import dns.query
        import dns.update

        update = dns.update.Update("example.com")
        update.replace("last", 0, "TXT", str(n))
        expect(dns.query.tcp(update, self.address, TIMEOUT).rcode(), dns.rcode.NOERROR)

    def stored(self):
        import dns.message

        response = ask_over_udp(dns.message.make_query("last.example.com", "TXT"), self.address)
        return int(response.answer[0][0].strings[0])


def watch_input(stop):
    if os.read(0, 1):
        os.killpg(0, signal.SIGKILL)
    stop.set()


def main(directory, address=None):
    if os.getpgid(0) != os.getpid():
        os.setpgid(0, 0)
    os.chdir(directory)
    sys.path.insert(0, directory)
    socket.setdefaulttimeout(TIMEOUT)
    stop = threading.Event()
    threading.Thread(target=watch_input, args=[stop], daemon=True).start()
    module = importlib.import_module("client")
    has_state = hasattr(module.Client, "stored")
    if address is None:
        print(str(has_state).lower())
        return

    began = time.monotonic_ns()
    client = module.Client(address)
    try:
        n = 0
        if has_state:
            n = client.stored()
        else:
            client.request(n)
        print(n, time.monotonic_ns() - began, flush=True)
        while not stop.wait(INTERVAL):
            n += 1
            client.request(n)
            if has_state:
                expect(client.stored(), n)
            print(n, flush=True)
    finally:
        if hasattr(client, "close"):
            client.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
