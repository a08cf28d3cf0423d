useradd -m writer
echo writer:catalog | chpasswd
systemctl enable --now ssh
