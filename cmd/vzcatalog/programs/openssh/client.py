"""Appends to a file that stays open in one SFTP session."""

import paramiko

from catalog import PAYLOAD_SIZE, expect, payload


class Client:
    def __init__(self, address):
        self.transport = paramiko.Transport((address, 22))
        self.transport.connect(username="writer", password="catalog")
        self.file = self.transport.open_sftp_client().open("log", "a+b", bufsize=0)

    def request(self, n):
        self.file.write(payload(n))
        old = (n + 1) // 2
        self.file.seek((old - 1) * PAYLOAD_SIZE)
        expect(self.file.read(PAYLOAD_SIZE).decode(), payload(old))

    def stored(self):
        return self.file.stat().st_size // PAYLOAD_SIZE

    def close(self):
        self.transport.close()
