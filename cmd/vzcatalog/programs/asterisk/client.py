"""Keeps a counter in a variable of a call that plays a tone to an echo, through the manager interface."""

import socket

from catalog import expect


class Client:
    def __init__(self, address):
        self.stream = socket.create_connection((address, 5038)).makefile("rw")
        self.stream.readline()
        self.ask("Login", Username="catalog", Secret="catalog", Events="off")
        if not self.ask("Getvar", Variable="called")["Value"]:
            self.ask("Originate", Channel="Local/echo@catalog/n", ChannelId="call", Application="Milliwatt")
            self.ask("Setvar", Variable="called", Value="yes")

    def ask(self, action, **fields):
        self.stream.writelines(f"{name}: {value}\r\n" for name, value in {"Action": action, **fields}.items())
        self.stream.write("\r\n")
        self.stream.flush()
        answer = {}
        while line := self.stream.readline().strip():
            name, _, value = line.partition(":")
            answer[name] = value.strip()
        expect((answer.get("Response"), answer), ("Success", answer))
        return answer

    def request(self, n):
        self.ask("Setvar", Channel="call", Variable="last", Value=n)

    def stored(self):
        return int(self.ask("Getvar", Channel="call", Variable="last")["Value"] or 0)
