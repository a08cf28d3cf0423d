import os
import socket

from catalog import expect, payload


class Client:
    def __init__(self, address):
        self.socket = socket.create_connection((address, 6667))
        self.lines = self.socket.makefile()
        self.nick = "c" + os.urandom(3).hex()
        self.send(f"NICK {self.nick}\r\nUSER c 0 * :c")
        self.until(" 376 ")

    def send(self, line):
        self.socket.sendall(line.encode() + b"\r\n")

    def until(self, word):
        for line in self.lines:
            if line.startswith("PING"):
                self.send("PONG" + line[4:].rstrip())
            elif word in line:
                return line.rstrip()
        raise EOFError

    def request(self, n):
        self.send(f"PRIVMSG {self.nick} :{payload(n)[:64]}")
        expect(self.until(" PRIVMSG ").rsplit(":", 1)[1], payload(n)[:64])
