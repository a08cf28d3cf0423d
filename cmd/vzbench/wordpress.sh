#!/bin/sh
# Sets up a site in a Debian container that has Apache, MariaDB and WordPress, and the programs' users.
set -e
mariadb -e "create database wordpress; grant all on wordpress.* to wordpress@localhost identified by 'bench'"
{
	echo '<?php'
	printf "define('%s', '%s');\n" DB_NAME wordpress DB_USER wordpress DB_PASSWORD bench DB_HOST localhost \
		WP_CONTENT_DIR /var/lib/wordpress/wp-content
	printf "define('%s', true);\n" WP_HTTP_BLOCK_EXTERNAL DISABLE_WP_CRON
} >/etc/wordpress/config-default.php
printf '%s\n' '<VirtualHost *:80>' 'DocumentRoot /usr/share/wordpress' '</VirtualHost>' \
	>/etc/apache2/sites-available/000-default.conf
systemctl restart apache2
curl -fsS -H 'Host: site.test' -o /dev/null 'http://127.0.0.1/wp-admin/install.php?step=2' -d weblog_title=Benchmark \
	-d user_name=admin -d admin_password=bench -d admin_password2=bench -d pw_weak=1 -d admin_email=admin@example.com
