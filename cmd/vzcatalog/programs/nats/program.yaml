title: NATS
packages: [nats-server]
units: [nats-server]
state: none
