echo 'ARGS="--web.enable-remote-write-receiver"' >/etc/default/prometheus
systemctl restart prometheus
