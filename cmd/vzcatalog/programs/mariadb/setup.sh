printf '[mariadbd]\nbind-address = *\nskip-name-resolve\n' >/etc/mysql/mariadb.conf.d/99-catalog.cnf
mariadb -e "create database shop; grant all on shop.* to shop identified by 'catalog';
	create table shop.requests (n int primary key, payload text)"
systemctl restart mariadb
