"""Downloads files over one QUIC connection."""

import socket
import ssl
import time

from aioquic.h3.connection import H3_ALPN, H3Connection
from aioquic.h3.events import DataReceived
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.connection import QuicConnection
from aioquic.quic.events import ConnectionTerminated

from catalog import TIMEOUT, Files


class Client(Files):
    def __init__(self, address):
        self.server = (address, 443)
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        settings = QuicConfiguration(alpn_protocols=H3_ALPN, verify_mode=ssl.CERT_NONE, idle_timeout=TIMEOUT)
        self.quic = QuicConnection(configuration=settings)
        self.quic.connect(self.server, time.monotonic())
        self.http = H3Connection(self.quic)

    def fetch(self, path):
        stream = self.quic.get_next_available_stream_id()
        headers = {":method": "GET", ":scheme": "https", ":authority": "catalog", ":path": path}
        self.http.send_headers(stream, [(k.encode(), v.encode()) for k, v in headers.items()], end_stream=True)
        content = b""
        while True:
            self.exchange()
            for event in iter(self.quic.next_event, None):
                if isinstance(event, ConnectionTerminated):
                    raise ConnectionError(event)
                for part in self.http.handle_event(event):
                    if isinstance(part, DataReceived):
                        content += part.data
                    if part.stream_ended:
                        return content

    def exchange(self):
        """Sends what is due, and waits for a datagram or for QUIC's next timer."""
        for datagram, _ in self.quic.datagrams_to_send(time.monotonic()):
            self.socket.sendto(datagram, self.server)
        self.socket.settimeout(max(self.quic.get_timer() - time.monotonic(), 0.001))
        try:
            self.quic.receive_datagram(self.socket.recv(65536), self.server, time.monotonic())
        except TimeoutError:
            self.quic.handle_timer(time.monotonic())

    def close(self):
        self.quic.close()
        for datagram, _ in self.quic.datagrams_to_send(time.monotonic()):
            self.socket.sendto(datagram, self.server)
