title: Squid
packages: [squid, nginx]
units: [squid, nginx]
state: none
