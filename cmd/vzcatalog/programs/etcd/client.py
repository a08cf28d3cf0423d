import base64
import json

from catalog import HTTP, expect, payload


def encode(text):
    return base64.b64encode(text.encode()).decode()


class Client(HTTP):
    port = 2379

    def call(self, method, **fields):
        return json.loads(self.fetch("/v3/kv/" + method, "POST", json.dumps({"key": encode("last"), **fields})))

    def request(self, n):
        self.call("put", value=encode(payload(n)))

    def stored(self):
        for entry in self.call("range").get("kvs", []):
            n = int(entry["version"])  # etcd counts the writes to a key
            expect(entry["value"], encode(payload(n)))
            return n
        return 0
