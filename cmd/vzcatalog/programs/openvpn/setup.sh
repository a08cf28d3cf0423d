seq 100 >/var/www/html/small.txt
seq 200000 >/var/www/html/large.txt

for side in server client; do
	openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=$side \
		-keyout $side.key -out $side.crt
done
fingerprint() { openssl x509 -in "$1" -noout -fingerprint -sha256 | cut -d= -f2; }
cp server.key server.crt /etc/openvpn/server/
printf '%s\n' 'dev tun' 'server 10.8.0.0 255.255.255.0' 'topology subnet' 'keepalive 10 120' 'dh none' \
	'cert server.crt' 'key server.key' "peer-fingerprint $(fingerprint client.crt)" >/etc/openvpn/server/catalog.conf
printf '%s\n' client 'dev tun' "remote $ADDRESS" nobind 'cert client.crt' 'key client.key' \
	"peer-fingerprint $(fingerprint server.crt)" >client.conf
systemctl enable --now openvpn-server@catalog
