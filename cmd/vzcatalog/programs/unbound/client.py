"""Asks over one TCP connection, and over UDP."""

import socket

import dns.message
import dns.query

from catalog import TIMEOUT, ask_over_udp, expect


class Client:
    def __init__(self, address):
        self.address = address
        self.connection = socket.create_connection((address, 53))
        self.connection.setblocking(False)

    def request(self, n):
        query = dns.message.make_query(f"host{n % 100}.example.com", "A")
        over_tcp = dns.query.tcp(query, self.address, TIMEOUT, sock=self.connection)
        for response in over_tcp, ask_over_udp(query, self.address):
            expect(response.answer[0][0].address, f"192.0.2.{n % 100}")
