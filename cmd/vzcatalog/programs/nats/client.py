"""Receives its own messages."""

import socket

from catalog import expect, payload


class Client:
    def __init__(self, address):
        self.stream = socket.create_connection((address, 4222)).makefile("rw", newline="")
        expect(self.stream.readline()[:4], "INFO")
        self.send('CONNECT {"verbose": false}', "SUB requests 1")

    def send(self, *lines):
        self.stream.write("\r\n".join(lines) + "\r\n")
        self.stream.flush()

    def request(self, n):
        self.send("PUB requests 1024", payload(n))
        while (line := self.stream.readline()) == "PING\r\n":
            self.send("PONG")
        expect(line, "MSG requests 1 1024\r\n")
        expect(self.stream.readline(), payload(n) + "\r\n")
