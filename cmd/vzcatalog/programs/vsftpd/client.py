import ftplib
import io

from catalog import expect, payload


class Client:
    def __init__(self, address):
        self.ftp = ftplib.FTP(address, "catalog", "catalog")

    def request(self, n):
        self.ftp.storbinary("STOR upload", io.BytesIO(payload(n).encode()))
        self.ftp.rename("upload", str(n))
        old, got = (n + 1) // 2, io.BytesIO()
        self.ftp.retrbinary(f"RETR {old}", got.write)
        expect(got.getvalue().decode(), payload(old))

    def stored(self):
        return sum(name.isdigit() for name in self.ftp.nlst())

    def close(self):
        self.ftp.close()
