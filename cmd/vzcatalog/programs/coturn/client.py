"""Relays datagrams through one TURN allocation to a second socket (RFC 8656)."""

import os
import socket
import struct

from catalog import TIMEOUT, expect, payload

COOKIE = 0x2112A442
ALLOCATE, CHANNEL_BIND = 0x003, 0x009
SUCCESS = 0x100
CHANNEL_NUMBER, XOR_PEER_ADDRESS, REQUESTED_TRANSPORT = 0x0C, 0x12, 0x19
CHANNEL = 0x4000


class Client:
    def __init__(self, address):
        self.control = socket.socket(type=socket.SOCK_DGRAM)
        self.control.connect((address, 3478))
        self.peer = socket.socket(type=socket.SOCK_DGRAM)
        self.peer.bind((self.control.getsockname()[0], 0))
        self.call(ALLOCATE, {REQUESTED_TRANSPORT: bytes([socket.IPPROTO_UDP, 0, 0, 0])})

    def exchange(self, message, receiver, is_answer):
        """Repeats the message each second, because a datagram may be lost."""
        receiver.settimeout(1)
        for _ in range(TIMEOUT):
            self.control.send(message)
            try:
                return next(filter(is_answer, iter(lambda: receiver.recv(2048), None)))
            except TimeoutError:
                continue
        raise TimeoutError("no answer over UDP")

    def call(self, method, attributes):
        body = b"".join(struct.pack("!HH", kind, len(value)) + value for kind, value in attributes.items())
        transaction = os.urandom(12)
        message = struct.pack("!HHI", method, len(body), COOKIE) + transaction + body
        answer = self.exchange(message, self.control, lambda answer: answer[8:20] == transaction)
        expect(int.from_bytes(answer[:2]), method | SUCCESS)

    def request(self, n):
        host, port = self.peer.getsockname()
        peer = struct.pack("!HHI", 1, port ^ COOKIE >> 16, int.from_bytes(socket.inet_aton(host)) ^ COOKIE)
        self.call(CHANNEL_BIND, {CHANNEL_NUMBER: struct.pack("!HH", CHANNEL, 0), XOR_PEER_ADDRESS: peer})
        data = payload(n).encode()
        self.exchange(struct.pack("!HH", CHANNEL, len(data)) + data, self.peer, lambda relayed: relayed == data)
