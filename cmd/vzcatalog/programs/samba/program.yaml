title: Samba
packages: [samba]
client_packages: [python3-impacket]
units: [smbd]
state: disk
