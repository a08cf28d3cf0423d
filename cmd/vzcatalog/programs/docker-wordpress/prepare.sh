sed -i "s/'localhost'/'db'/" /etc/wordpress/config-default.php
echo "grant all on blog.* to blog identified by 'catalog';" >/etc/mysql/init.sql
