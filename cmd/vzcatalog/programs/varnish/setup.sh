seq 100 >/var/www/html/small.txt
seq 200000 >/var/www/html/large.txt

# Debian's Varnish expects its backend on port 8080.
sed -i 's/\b80 default_server/8080 default_server/' /etc/nginx/sites-available/default
systemctl restart nginx
