title: Apache httpd
packages: [apache2]
units: [apache2]
state: none
