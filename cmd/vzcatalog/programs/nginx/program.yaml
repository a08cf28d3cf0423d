title: nginx
packages: [nginx]
units: [nginx]
state: none
