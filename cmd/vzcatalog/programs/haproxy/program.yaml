title: HAProxy with TLS
packages: [haproxy, nginx]
units: [haproxy, nginx]
state: none
