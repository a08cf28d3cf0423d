"""Appends to a file that stays open in one SMB 3 session."""

import smbclient

from catalog import Log


class Client(Log):
    def __init__(self, address):
        smbclient.register_session(address, "writer", "catalog")
        self.file = smbclient.open_file(f"//{address}/files/log", "a+b", buffering=0, share_access="rw")
