useradd -m writer
printf 'catalog\ncatalog\n' | smbpasswd -s -a writer
printf '%s\n' '[files]' 'path = /home/writer' 'read only = no' >>/etc/samba/smb.conf
systemctl restart smbd
