seq 100 >/var/www/html/small.txt
seq 200000 >/var/www/html/large.txt

echo 'http_access allow localnet' >/etc/squid/conf.d/catalog.conf
systemctl reload squid
