title: Postfix with Dovecot
packages: [postfix, dovecot-imapd]
units: [postfix, dovecot]
state: disk
