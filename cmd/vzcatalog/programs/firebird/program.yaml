title: Firebird
packages: [firebird4.0-server, firebird-utils, firebird4.0-utils]
client_packages: [firebird-utils, firebird4.0-utils]
units: [firebird4.0]
state: disk
