title: PowerDNS with SQLite
packages: [pdns-server, pdns-backend-sqlite3, sqlite3]
client_packages: [python3-dnspython]
units: [pdns]
state: disk
# Between hosts that share a kernel, an open SQLite database is refused, because its device number would change.
qemu_only: [migration]
