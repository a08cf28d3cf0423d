sed -i 's/^host: .*/host: 0.0.0.0/' /etc/nats-server.conf
systemctl enable nats-server
systemctl restart nats-server
