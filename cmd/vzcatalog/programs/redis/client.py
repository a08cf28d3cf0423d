import redis

from catalog import expect, payload


class Client:
    def __init__(self, address):
        # The library's Redis class would reconnect.
        self.connection = redis.Connection(address, password="catalog")

    def call(self, *words):
        self.connection.send_command(*words)
        return self.connection.read_response()

    def request(self, n):
        expect(self.call("RPUSH", "requests", payload(n)), n)
        old = (n + 1) // 2
        expect(self.call("LINDEX", "requests", old - 1).decode(), payload(old))

    def stored(self):
        return self.call("LLEN", "requests")
