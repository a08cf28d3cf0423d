title: Asterisk of Debian sid, with a call
packages: [asterisk]
unstable: true
units: [asterisk]
state: memory
# Between hosts that share a kernel, an open SQLite database is refused, because its device number would change.
qemu_only: [migration]
