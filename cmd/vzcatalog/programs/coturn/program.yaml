title: coturn, one relay thread
packages: [coturn]
units: [coturn]
state: none
