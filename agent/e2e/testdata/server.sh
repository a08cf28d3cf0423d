# Configures a root of Debian packages as an installer and an administrator configure a server. Run it with chroot.
set -e
echo shop >/etc/hostname
echo 0123456789abcdef0123456789abcdef >/etc/machine-id
mkdir -p /boot/efi /srv/data /srv/www /mnt/nas /media/cdrom0 /var/cache/shop
cat >/etc/fstab <<'END'
UUID=0b6a1c1e-7a55-4c0e-9d0b-3f1f6a1e0001 / ext4 errors=remount-ro,usrquota 0 1
UUID=0b6a1c1e-7a55-4c0e-9d0b-3f1f6a1e0002 /boot ext2 defaults 0 2
UUID=5A1F-0003 /boot/efi vfat umask=0077 0 1
/dev/mapper/vg0-swap none swap sw 0 0
/swapfile none swap sw 0 0
/dev/md0 /srv/data xfs defaults 0 2
/dev/sr0 /media/cdrom0 udf,iso9660 user,noauto 0 0
nas.example.org:/export /mnt/nas nfs defaults 0 0
proc /proc proc defaults 0 0
tmpfs /var/cache/shop tmpfs size=8m 0 0
/srv/data/www /srv/www none bind 0 0
END
echo 'vault UUID=0b6a1c1e-7a55-4c0e-9d0b-3f1f6a1e0004 none luks' >>/etc/crypttab
echo 'ARRAY /dev/md0 metadata=1.2 UUID=0b6a1c1e:7a554c0e:9d0b3f1f:6a1e0005' >>/etc/mdadm/mdadm.conf
printf 'coretemp\nbonding\n' >>/etc/modules
printf 'vm.swappiness=10\nkernel.panic=10\nnet.core.somaxconn=2048\n' >/etc/sysctl.d/90-server.conf
cat >/etc/network/interfaces <<'END'
auto lo
iface lo inet loopback

auto ens3
iface ens3 inet static
	address 192.0.2.10/24
	gateway 192.0.2.1

auto bond0
iface bond0 inet static
	address 198.51.100.10/24
	bond-slaves enp1s0f0 enp1s0f1

auto vlan7
iface vlan7 inet static
	address 203.0.113.10/24
	vlan-raw-device bond0
END
ln -s /lib/systemd/system/serial-getty@.service /etc/systemd/system/getty.target.wants/serial-getty@ttyS0.service
ln -s /lib/systemd/system/qemu-guest-agent.service /etc/systemd/system/multi-user.target.wants/
useradd --create-home --uid 1500 ann
echo 'ann:$6$salt$hash' | chpasswd --encrypted
mkdir /srv/data/www
echo orders >/srv/data/www/index.html
chown -R ann:www-data /srv/data/www
head -c 1M /dev/urandom >/swapfile
