title: Samba
packages: [samba]
client_packages: [python3-smbprotocol]
units: [smbd]
state: disk
