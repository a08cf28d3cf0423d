cat >>/etc/nftables.conf <<'RULES'
add rule inet filter input udp dport 7777 log group 0 drop
RULES
systemctl enable nftables
systemctl restart nftables ulogd2

ln -s /var/log/ulog/syslogemu.log /var/www/html/log
chmod a+rX -R /var/log/ulog
