title: Caddy
packages: [caddy]
units: [caddy]
state: none
