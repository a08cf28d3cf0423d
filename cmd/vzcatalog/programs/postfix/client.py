"""Sends mail over one SMTP connection, and waits for each message on one IMAP connection."""

import imaplib
import smtplib
import time

from catalog import TIMEOUT, expect, payload


class Client:
    def __init__(self, address):
        self.smtp = smtplib.SMTP(address, local_hostname="client.example.com")
        self.imap = imaplib.IMAP4_SSL(address)
        self.imap.login("reader", "catalog")

    def request(self, n):
        body = payload(n)[:64] + "\r\n"
        self.smtp.sendmail("writer@example.org", "reader@example.com", f"Subject: {n}\r\n\r\n{body}")
        deadline = time.monotonic() + TIMEOUT
        while self.stored() < n:
            assert time.monotonic() < deadline, "the message did not arrive"
            time.sleep(0.02)
        _, parts = self.imap.fetch(str(n), "(BODY.PEEK[TEXT])")
        expect(parts[0][1].decode(), body)

    def stored(self):
        _, (count,) = self.imap.select()
        return int(count)
