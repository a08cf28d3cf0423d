cd /etc/asterisk
printf '%s\n' '[general]' enabled=yes '[catalog]' secret=catalog write=all >manager.conf
printf '%s\n' '[catalog]' 'exten => echo,1,Answer()' 'same => n,Echo()' >>extensions.conf
systemctl restart asterisk
