systemctl stop firebird4.0
sed -i '/^RemoteBindAddress/d' /etc/firebird/4.0/firebird.conf
runuser -u firebird -- isql-fb -quiet -bail -user sysdba <<'SQL'
create database '/var/lib/firebird/4.0/data/shop.fdb';
create user shop password 'catalog';
create table requests (n int primary key, payload varchar(1024));
grant all on requests to shop;
commit;
SQL
systemctl start firebird4.0
