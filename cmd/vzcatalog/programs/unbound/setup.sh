{
	printf '%s\n' server: 'interface: 0.0.0.0' 'access-control: 10.0.0.0/8 allow'
	for i in $(seq 0 99); do echo "local-data: 'host$i.example.com A 192.0.2.$i'"; done
} >/etc/unbound/unbound.conf.d/catalog.conf
systemctl restart unbound
