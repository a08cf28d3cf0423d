printf '%s\n' 'listener 1883' 'allow_anonymous true' >/etc/mosquitto/conf.d/catalog.conf
systemctl restart mosquitto
