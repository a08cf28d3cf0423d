seq 100 >/var/www/html/small.txt
seq 200000 >/var/www/html/large.txt

openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=catalog -addext "subjectAltName=IP:$ADDRESS" \
	-keyout /etc/haproxy/site.pem -out certificate.pem
cat certificate.pem >>/etc/haproxy/site.pem
cat >>/etc/haproxy/haproxy.cfg <<'CONFIG'
listen site
	bind :443 ssl crt /etc/haproxy/site.pem
	server nginx 127.0.0.1:80 check
CONFIG
systemctl restart haproxy
