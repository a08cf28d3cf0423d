title: OpenSSH with SFTP
packages: [openssh-server]
client_packages: [python3-paramiko]
units: [ssh]
state: disk
