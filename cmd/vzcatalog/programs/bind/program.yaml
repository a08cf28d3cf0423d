title: BIND
packages: [bind9]
client_packages: [python3-dnspython]
units: [named]
state: disk
