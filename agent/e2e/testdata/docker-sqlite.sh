# Runs after docker.sh. It starts the nested container "db", which holds an SQLite database in a volume. When /data/go
# exists, it exits with 0 if the database has kept its identity and its rows.
set -eux
docker run -d --name db --memory 128m -v db:/data -v /usr:/usr -v /lib:/lib -v /lib64:/lib64 box /usr/bin/python3 -c '
import os, sqlite3, time
def connect():
    return sqlite3.connect("/data/db", isolation_level=None)
def count():
    other = connect()  # its close deletes the log if it takes the file for another one
    rows = other.execute("select count(*) from t").fetchone()[0]
    other.close()
    return rows
db = connect()
db.executescript("pragma journal_mode=wal; create table t (n); insert into t values (1)")
before = os.stat("/data/db")
open("/data/ready", "w").close()
while not os.path.exists("/data/go"):
    time.sleep(0.2)
assert os.path.samestat(before, os.stat("/data/db")) and count() == 1
db.execute("insert into t values (2)")
assert count() == 2'
timeout 120 sh -c 'until [ -e /var/lib/docker/volumes/db/_data/ready ]; do sleep 0.2; done'
