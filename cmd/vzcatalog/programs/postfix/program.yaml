title: Postfix with Dovecot
packages: [postfix, dovecot-imapd]
units: [postfix, dovecot]
state: disk
# Between hosts that share a kernel, an open Dovecot index is refused, because its device number would change.
qemu_only: [migration]
