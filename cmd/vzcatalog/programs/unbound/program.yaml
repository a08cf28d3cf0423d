title: Unbound
packages: [unbound, dns-root-data]
client_packages: [python3-dnspython]
units: [unbound]
state: none
