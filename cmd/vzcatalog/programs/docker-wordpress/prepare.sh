sed -i "s/'localhost'/'db'/" /etc/wordpress/config-default.php
echo "grant all on blog.* to blog identified by 'catalog';" >/etc/mysql/init.sql
# Each post would cause a lookup of a ping service. With Docker's NAT rules, its late answer prevents a sleep.
echo "define('DISABLE_WP_CRON', true);" >>/etc/wordpress/config-default.php
