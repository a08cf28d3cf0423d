title: WordPress on Apache and MariaDB
packages: [wordpress, apache2, libapache2-mod-php, mariadb-server, php-xml]
units: [apache2, mariadb]
state: disk
