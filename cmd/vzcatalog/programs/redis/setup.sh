printf '%s\n' 'bind * -::*' 'requirepass catalog' >>/etc/redis/redis.conf
systemctl restart redis-server
