"""Receives mail with aiosmtpd: smtpd.py DIRECTORY starttls|tls

DIRECTORY holds cert.pem and key.pem, and gets a file for each mail. The server prints its address, and runs until its
standard input is closed.
"""
import asyncio
import pathlib
import ssl
import sys

from aiosmtpd.smtp import SMTP, AuthResult

directory, starttls = pathlib.Path(sys.argv[1]), sys.argv[2] == "starttls"
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(directory / "cert.pem", directory / "key.pem")


class Handler:
    count = 0

    async def handle_DATA(self, server, session, envelope):
        self.count += 1
        (directory / f"{self.count}.eml").write_bytes(envelope.content)
        return "250 OK"


def authenticate(server, session, envelope, mechanism, data):
    if (data.login, data.password) == (b"vz", b"correct horse"):
        return AuthResult(success=True)
    return AuthResult(success=False, handled=False, message="535 5.7.8 wrong password " + data.password.decode())


async def main():
    loop, handler = asyncio.get_running_loop(), Handler()
    server = await loop.create_server(
        lambda: SMTP(handler, hostname="mail.example.com", authenticator=authenticate, auth_required=True,
                     tls_context=context if starttls else None, require_starttls=starttls, auth_require_tls=starttls),
        "127.0.0.1", 0, ssl=None if starttls else context)
    print("%s:%d" % server.sockets[0].getsockname(), flush=True)
    await loop.run_in_executor(None, sys.stdin.read)


asyncio.run(main())
