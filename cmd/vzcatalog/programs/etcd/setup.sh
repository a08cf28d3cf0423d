printf '%s\n' ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 "ETCD_ADVERTISE_CLIENT_URLS=http://$ADDRESS:2379" >>/etc/default/etcd
systemctl restart etcd
