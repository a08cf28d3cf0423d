"""Announces routes over one BGP session (RFC 4271), and expects them in the kernel with a next-hop object."""

import socket
import struct
import time

from catalog import TIMEOUT, expect

OPEN, UPDATE, KEEPALIVE = 1, 2, 4
ORIGIN, AS_PATH, NEXT_HOP = 1, 2, 3
AS = 65002
LASTING = "203.0.113.1"  # announced once, so only the restore can bring it back


class Client:
    def __init__(self, address):
        self.address = address
        self.session = socket.create_connection((address, 179))
        self.own = socket.inet_aton(self.session.getsockname()[0])
        self.send(OPEN, struct.pack("!BHH4sB", 4, AS, 0, self.own, 0))  # without a hold time
        answers = self.session.makefile("rb")
        for kind in OPEN, KEEPALIVE:
            length, got = struct.unpack("!16xHB", answers.read(19))
            expect(got, kind)
            answers.read(length - 19)
        self.send(KEEPALIVE)
        self.previous = []
        self.update([], LASTING)

    def send(self, kind, body=b""):
        self.session.sendall(b"\xff" * 16 + struct.pack("!HB", 19 + len(body), kind) + body)

    def update(self, withdrawn, announced):
        values = {ORIGIN: b"\0", AS_PATH: struct.pack("!BBH", 2, 1, AS), NEXT_HOP: self.own}
        attributes = b"".join(bytes([0x40, kind, len(value)]) + value for kind, value in values.items())
        gone = b"".join(b"\x20" + socket.inet_aton(host) for host in withdrawn)
        body = len(gone).to_bytes(2) + gone + len(attributes).to_bytes(2) + attributes
        self.send(UPDATE, body + b"\x20" + socket.inet_aton(announced))

    def routes(self):
        with socket.create_connection((self.address, 8179)) as listing:
            return [line.split()[:2] for line in listing.makefile()]

    def request(self, n):
        host = f"198.51.100.{n % 200 + 1}"
        self.update(self.previous, host)
        self.previous = [host]
        want = [[host, "nhid"], [LASTING, "nhid"]]
        deadline = time.monotonic() + TIMEOUT
        while (got := self.routes()) != want and time.monotonic() < deadline:
            time.sleep(0.05)
        expect(got, want)

    def close(self):
        self.session.close()
