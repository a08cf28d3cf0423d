import pymemcache

from catalog import expect, payload


class Client:
    def __init__(self, address):
        self.cache = pymemcache.Client(address, default_noreply=False)

    def request(self, n):
        self.cache.set(str(n), payload(n))
        self.cache.set("last", n)
        old = (n + 1) // 2
        expect(self.cache.get(str(old)).decode(), payload(old))

    def stored(self):
        return int(self.cache.get("last", 0))
