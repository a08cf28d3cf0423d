systemctl restart ngircd
