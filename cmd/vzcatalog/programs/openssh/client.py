"""Appends to a file that stays open in one SFTP session."""

import paramiko

from catalog import Log


class Client(Log):
    def __init__(self, address):
        self.transport = paramiko.Transport((address, 22))
        self.transport.connect(username="writer", password="catalog")
        self.file = self.transport.open_sftp_client().open("log", "a+b", bufsize=0)

    def close(self):
        self.transport.close()
