"""Writes samples with the remote write protocol, and queries them."""

import json
import struct
import time
import urllib.parse

from catalog import HTTP


def field(number, content):
    """Encodes a field of Protocol Buffers that is shorter than 128 bytes."""
    return bytes([number << 3 | 2, len(content)]) + content


def varint(n):
    return bytes([n]) if n < 128 else bytes([n & 127 | 128]) + varint(n >> 7)


class Client(HTTP):
    port = 9090

    def request(self, n):
        label = field(1, b"__name__") + field(2, b"requests")
        sample = b"\x09" + struct.pack("<d", n) + b"\x10" + varint(time.time_ns() // 10**6)
        message = field(1, field(1, label) + field(2, sample))
        as_snappy_literal = bytes([len(message), (len(message) - 1) << 2]) + message
        self.fetch("/api/v1/write", "POST", as_snappy_literal, {"Content-Type": "application/x-protobuf"}, status=204)

    def stored(self):
        query = urllib.parse.urlencode({"query": "count_over_time(requests[1d])", "time": time.time() + 1})
        series = json.loads(self.fetch("/api/v1/query?" + query))["data"]["result"]
        return int(series[0]["value"][1]) if series else 0
