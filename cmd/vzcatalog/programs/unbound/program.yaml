title: Unbound
packages: [unbound]
client_packages: [python3-dnspython]
units: [unbound]
state: none
