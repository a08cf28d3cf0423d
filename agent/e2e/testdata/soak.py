"""Serves one workload of the soak test: soak.py WORKLOAD PORT [PACKAGE...].

Each line from the client is one unit of work. Its number is the answer, and the answer is sent only after the work is
on disk. Any error ends the program, which the client sees as a closed connection."""

import hashlib
import itertools
import os
import pathlib
import select
import socket
import sqlite3
import subprocess
import sys
import time
import urllib.request

WORKLOAD, PORT, PACKAGES = sys.argv[1], int(sys.argv[2]), sys.argv[3:]
DIR = pathlib.Path("/srv/soak")


class Workload:
    def poll(self):
        """Is called between units of work, and while the client is idle."""

    def record(self, n):
        with open(DIR / f"{WORKLOAD}.log", "a", encoding="ascii") as log:
            print(n, file=log, flush=True)
            os.fsync(log.fileno())


class SQLite(Workload):
    """Keeps one connection open, except while the file "close-sqlite" exists. Then it writes to its log instead."""

    def __init__(self, mode):
        self.mode, self.db, self.commits = mode, None, 0
        self.path, self.open_marker = DIR / f"{WORKLOAD}.db", DIR / f"{WORKLOAD}.open"

    def poll(self):
        wanted = not (DIR / "close-sqlite").exists()
        if wanted and not self.db:
            self.db = sqlite3.connect(self.path, isolation_level=None)
            self.db.executescript(f"pragma journal_mode={self.mode}; create table if not exists t(n integer)")
            self.open_marker.touch()
        elif self.db and not wanted:
            self.db.close()
            self.db = None
            self.open_marker.unlink()

    def work(self, n):
        if not self.db:
            self.record(n)
            return
        # SQLite recognizes a file by device and inode number. If they have changed, a second connection takes itself
        # for the last one and deletes the write-ahead log of the first.
        other = sqlite3.connect(self.path)
        (last,) = other.execute("select coalesce(max(rowid), 0) from t").fetchone()
        other.close()
        assert last == self.commits, f"another connection sees {last} rows after {self.commits} commits"
        self.db.execute("insert into t values (?)", (n,))
        self.commits += 1


class Forks(Workload):
    """Keeps four forked workers that share memory with their parent. Each request ends the oldest and forks another."""

    def __init__(self):
        self.data = os.urandom(32 << 20)
        self.digest = hashlib.sha1(self.data).digest()
        self.workers = [self.fork() for _ in range(4)]

    def fork(self):
        read, write = os.pipe()
        pid = os.fork()
        if pid == 0:
            os.close(write)
            os.read(read, 1)
            os._exit(hashlib.sha1(self.data).digest() != self.digest)
        os.close(read)
        return pid, write

    def work(self, n):
        pid, pipe = self.workers.pop(0)
        os.write(pipe, b"x")
        os.close(pipe)
        status = os.waitpid(pid, 0)[1]
        assert status == 0, f"a worker was killed or its memory has changed: wait status {status}"
        self.workers.append(self.fork())
        self.record(n)


class Reloads(Workload):
    """Has nginx replace its workers, and checks that they serve the new configuration."""

    def work(self, n):
        config = f'server {{ listen 127.0.0.1:8080; return 200 "{n}"; }}\n'
        pathlib.Path("/etc/nginx/conf.d/soak.conf").write_text(config, encoding="ascii")
        subprocess.run(["nginx", "-s", "reload"], check=True, stderr=subprocess.DEVNULL)
        while self.served() != str(n):  # the client's timeout bounds this
            time.sleep(0.1)
        self.record(n)

    def served(self):
        try:
            with urllib.request.urlopen("http://127.0.0.1:8080/") as response:
                return response.read().decode()
        except OSError:  # nginx does not listen yet, or an old worker is exiting
            return None


class Packages(Workload):
    """Reinstalls one package after the other, under the processes that have mapped its libraries."""

    def __init__(self):
        self.packages = itertools.cycle(PACKAGES)
        os.environ["DEBIAN_FRONTEND"] = "noninteractive"

    def work(self, n):
        package = next(self.packages)
        # The installation would repair what a migration has damaged since the last one.
        subprocess.run([DIR / "verify", package], check=True)
        (archive,) = DIR.glob(f"{package}_*.deb")
        subprocess.run(["dpkg", "--install", archive], check=True, stdout=subprocess.DEVNULL)
        self.record(n)


def serve(workload):
    listener = socket.create_server(("", PORT))
    while True:  # the test's first connections only check that the port is open
        client, _ = listener.accept()
        if client.recv(1, socket.MSG_PEEK):
            break
        client.close()
    requests, n = client.makefile("rb", buffering=0), 0
    while True:
        workload.poll()
        if select.select([client], [], [], 0.05)[0]:
            if not requests.readline():
                break
            n += 1
            workload.work(n)
            client.sendall(f":{n}\r\n".encode())
    os._exit(0)  # a clean close could write what SQLite had acknowledged but not stored


serve(
    {
        "sqlite-wal": lambda: SQLite("wal"),
        "sqlite-delete": lambda: SQLite("delete"),
        "forks": Forks,
        "reloads": Reloads,
        "packages": Packages,
    }[WORKLOAD]()
)
