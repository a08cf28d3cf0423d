"""Appends to a file that stays open in one SMB session."""

from impacket.smb3structs import FILE_OPEN_IF, FILE_SHARE_DELETE, FILE_SHARE_READ, FILE_SHARE_WRITE
from impacket.smbconnection import SMBConnection

from catalog import PAYLOAD_SIZE, TIMEOUT, expect, payload


class Client:
    def __init__(self, address):
        self.smb = SMBConnection(address, address, timeout=TIMEOUT)
        self.smb.login("writer", "catalog")
        self.share = self.smb.connectTree("files")
        # After a switch to a snapshot, the session of that time has the file open too.
        everything = FILE_SHARE_READ | FILE_SHARE_WRITE | FILE_SHARE_DELETE
        self.file = self.smb.createFile(self.share, "log", shareMode=everything, creationDisposition=FILE_OPEN_IF)

    def request(self, n):
        self.smb.writeFile(self.share, self.file, payload(n).encode(), (n - 1) * PAYLOAD_SIZE)
        old = (n + 1) // 2
        expect(self.smb.readFile(self.share, self.file, (old - 1) * PAYLOAD_SIZE, PAYLOAD_SIZE).decode(), payload(old))

    def stored(self):
        return self.smb.queryInfo(self.share, self.file)["EndOfFile"] // PAYLOAD_SIZE

    def close(self):
        self.smb.close()
