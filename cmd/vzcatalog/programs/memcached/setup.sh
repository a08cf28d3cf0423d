sed -i '/^-l /d' /etc/memcached.conf
systemctl restart memcached
