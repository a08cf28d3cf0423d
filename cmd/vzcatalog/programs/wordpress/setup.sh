mariadb -e "create database blog; grant all on blog.* to blog@localhost identified by 'catalog'"
cat >/etc/wordpress/config-default.php <<'CONFIG'
<?php
define('DB_NAME', 'blog');
define('DB_USER', 'blog');
define('DB_PASSWORD', 'catalog');
define('DB_HOST', 'localhost');
define('WP_CONTENT_DIR', '/var/lib/wordpress/wp-content');
define('WP_HTTP_BLOCK_EXTERNAL', true); // the lab has no internet
CONFIG
sed -i 's,/var/www/html,/usr/share/wordpress,' /etc/apache2/sites-available/000-default.conf
systemctl restart apache2
curl -fsS -o /dev/null "http://$ADDRESS/wp-admin/install.php?step=2" -d weblog_title=Catalog -d user_name=admin \
	-d admin_password=catalog -d admin_password2=catalog -d pw_weak=1 -d admin_email=admin@example.com
