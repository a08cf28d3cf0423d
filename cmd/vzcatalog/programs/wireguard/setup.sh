seq 100 >/var/www/html/small.txt
seq 200000 >/var/www/html/large.txt

server=$(wg genkey)
client=$(wg genkey)
umask 077
printf '%s\n' '[Interface]' "PrivateKey = $server" 'Address = 10.9.0.1/24' 'ListenPort = 51820' \
	'[Peer]' "PublicKey = $(echo "$client" | wg pubkey)" 'AllowedIPs = 10.9.0.2' >/etc/wireguard/wg0.conf
printf '%s\n' '[Interface]' "PrivateKey = $client" 'Address = 10.9.0.2/24' \
	'[Peer]' "PublicKey = $(echo "$server" | wg pubkey)" 'AllowedIPs = 10.9.0.1' "Endpoint = $ADDRESS:51820" >wg1.conf
systemctl enable --now wg-quick@wg0
