"""Runs a second BIRD as an OSPFv3 neighbor. The adjacency must never end, and hellos must keep arriving."""

import pathlib
import socket
import subprocess
import time

from catalog import TIMEOUT


class Control:
    """A connection to the control socket of BIRD."""

    def __init__(self, connection):
        self.file = connection.makefile("rw")
        self.answer()

    def answer(self):
        text = ""
        for line in self.file:
            text += line
            if line[:4].isdigit() and line[4] == " ":
                return text
        raise ConnectionError("BIRD has closed the connection")

    def ask(self, command):
        print(command, file=self.file, flush=True)
        return self.answer()

    def dead_time(self):
        """Returns the seconds that the neighbor has left for its next hello, or 0 without an adjacency."""
        full = [line.split() for line in self.ask("show ospf neighbors").splitlines() if "Full/" in line]
        return float(full[0][3]) if full else 0


def wait(condition):
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, "the condition has not become true"
        time.sleep(0.05)


class Client:
    def __init__(self, address):
        self.server = Control(socket.create_connection((address, 7000)))
        self.bird = None

    def join(self):
        pathlib.Path("/proc/sys/net/ipv6/conf/eth0/disable_ipv6").write_text("0")
        self.bird = subprocess.Popen(["bird", "-f", "-c", "peer.conf", "-s", "peer.ctl"], stdin=subprocess.DEVNULL)
        connection = socket.socket(socket.AF_UNIX)
        wait(lambda: connection.connect_ex("peer.ctl") == 0)
        self.peer = Control(connection)
        wait(lambda: self.has_route() and self.peer.dead_time() and self.server.dead_time())

    def has_route(self):
        return "2001:db8:1::/48" in self.peer.ask("show route")

    def request(self, n):
        assert "192.0.2.1" in self.server.ask("show status")
        if n == 0:  # the time to wake shall not include the timers of OSPF
            return
        if not self.bird:
            self.join()
        assert self.has_route(), "the route was withdrawn"
        if n % 5 == 0:
            self.await_hello(self.peer)
            self.await_hello(self.server)

    def await_hello(self, router):
        last = router.dead_time()
        while (now := router.dead_time()) <= last:
            assert now, "the adjacency has ended"
            last = now
            time.sleep(0.05)

    def close(self):
        if self.bird:
            self.bird.terminate()
            self.bird.wait()
