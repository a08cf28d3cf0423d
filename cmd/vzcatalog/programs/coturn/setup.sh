# With several threads, a restore assigns the clients to other sockets.
echo relay-threads=1 >>/etc/turnserver.conf
# An open SQLite file cannot move between hosts that share a kernel, and this server has no users.
echo userdb=:memory: >>/etc/turnserver.conf
systemctl restart coturn
