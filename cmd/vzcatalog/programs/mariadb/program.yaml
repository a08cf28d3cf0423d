title: MariaDB
packages: [mariadb-server]
client_packages: [python3-pymysql]
units: [mariadb]
state: disk
