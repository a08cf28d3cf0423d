title: Varnish
packages: [varnish, nginx]
units: [varnish, nginx]
state: none
