cat >/var/lib/bind/example.com <<'ZONE'
$TTL 0
@ SOA ns hostmaster 1 3600 600 86400 0
@ NS ns
ns A 192.0.2.1
last TXT 0
ZONE
chown bind: /var/lib/bind/example.com
echo 'zone "example.com" { type primary; file "/var/lib/bind/example.com"; allow-update { localnets; }; };' \
	>>/etc/bind/named.conf.local
systemctl restart named
