useradd -m reader
echo reader:catalog | chpasswd
postconf -e mydestination=example.com inet_interfaces=all smtpd_peername_lookup=no
systemctl restart postfix
