cd /etc/postgresql/17/main
echo "listen_addresses = '*'" >conf.d/catalog.conf
echo 'host all all samenet scram-sha-256' >>pg_hba.conf
runuser -u postgres -- psql -c "create user shop password 'catalog'" -c 'create database shop owner shop'
runuser -u postgres -- psql shop -c 'set role shop; create table requests (n int primary key, payload text)'
systemctl restart postgresql@17-main
