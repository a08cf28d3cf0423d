"""Sends datagrams that the firewall logs, and looks for every fifth one in ulogd's file, which nginx serves."""

import socket
import time

from catalog import HTTP, TIMEOUT

FLUSH = 1.5  # seconds; the kernel collects packets for a second


class Client(HTTP):
    def request(self, n):
        log = self.fetch("/log")
        with socket.socket(type=socket.SOCK_DGRAM) as sender:
            sender.connect((self.address, 7777))
            entry = f"SPT={sender.getsockname()[1]} DPT=7777".encode()
            before = log.count(entry)
            began = sent = time.monotonic()
            sender.send(b"request")
            while n % 5 == 4 and self.fetch("/log").count(entry) == before:
                assert time.monotonic() - began < TIMEOUT, "ulogd logs nothing"
                if time.monotonic() - sent > FLUSH:  # a datagram may be lost
                    sent = time.monotonic()
                    sender.send(b"request")
                time.sleep(0.1)
