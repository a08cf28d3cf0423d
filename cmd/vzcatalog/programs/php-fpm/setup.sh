install -o www-data -m 644 /dev/null /var/www/count
cp index.php /var/www/html/
cat >/etc/nginx/sites-available/default <<'CONFIG'
server {
	listen 80;
	root /var/www/html;
	location ~ \.php$ {
		include snippets/fastcgi-php.conf;
		fastcgi_pass unix:/run/php/php-fpm.sock;
	}
}
CONFIG
systemctl restart nginx
