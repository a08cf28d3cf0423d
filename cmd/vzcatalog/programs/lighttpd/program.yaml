title: lighttpd
packages: [lighttpd]
units: [lighttpd]
state: none
