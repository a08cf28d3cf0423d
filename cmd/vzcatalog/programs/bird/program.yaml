title: BIRD with OSPFv3
packages: [bird2]
client_packages: [bird2]
units: [bird]
state: none
# The source filter passes link-local packets only from a container that may use IPv6.
flags: [--allow-source, "2001:db8::1"]
