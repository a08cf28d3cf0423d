import http.client
import ssl

from catalog import Files


class Client(Files):
    def __init__(self, address):
        trust = ssl.create_default_context(cafile="certificate.pem")
        self.connection = http.client.HTTPSConnection(address, context=trust)
