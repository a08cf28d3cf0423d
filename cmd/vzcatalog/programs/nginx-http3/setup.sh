seq 100 >/var/www/html/small.txt
seq 200000 >/var/www/html/large.txt
openssl req -x509 -newkey ed25519 -noenc -subj /CN=catalog -keyout /etc/nginx/key.pem -out /etc/nginx/certificate.pem

# With several workers, a restore assigns the clients to other sockets.
sed -i 's/^worker_processes .*/worker_processes 1;/' /etc/nginx/nginx.conf
cat >/etc/nginx/conf.d/http3.conf <<'END'
server {
	listen 443 quic reuseport;
	ssl_certificate certificate.pem;
	ssl_certificate_key key.pem;
	keepalive_requests 1000000;
	root /var/www/html;
}
END
systemctl restart nginx
