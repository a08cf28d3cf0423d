import subprocess

from catalog import expect, payload


class Client:
    """Keeps one session of isql, because Debian has no Python driver. isql never reconnects, and ends at an error."""

    def __init__(self, address):
        self.isql = subprocess.Popen(
            ["isql-fb", "-quiet", "-bail", "-user", "shop", "-password", "catalog",
             f"{address}:/var/lib/firebird/4.0/data/shop.fdb"],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
        )
        self.call("set heading off")

    def call(self, statement):
        self.isql.stdin.write(f"{statement};\ncommit;\nselect 'done' from rdb$database;\n")
        self.isql.stdin.flush()
        rows = []
        for line in self.isql.stdout:
            words = line.split()
            if words == ["done"]:
                return rows
            if words:
                rows.append(words)
        raise ConnectionError(f"isql ended with code {self.isql.wait()}")

    def request(self, n):
        expect(self.call(f"insert into requests values ({n}, '{payload(n)}') returning n"), [[str(n)]])

    def stored(self):
        rows = self.call("select n, payload from requests order by n")
        expect(rows, [[str(n), payload(n)] for n in range(1, len(rows) + 1)])
        return len(rows)

    def close(self):
        self.isql.communicate()
