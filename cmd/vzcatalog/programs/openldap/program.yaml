title: OpenLDAP
packages: [slapd]
client_packages: [python3-ldap3]
units: [slapd]
state: disk
