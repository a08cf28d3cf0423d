useradd -m -s /bin/sh catalog
echo catalog:catalog | chpasswd
echo write_enable=YES >>/etc/vsftpd.conf
systemctl restart vsftpd
