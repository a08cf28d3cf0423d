echo 'net.ipv6.conf.eth0.disable_ipv6 = 0' >/etc/sysctl.d/ipv6.conf
echo 0 >/proc/sys/net/ipv6/conf/eth0/disable_ipv6

# ospf ROUTER-ID [SETTING] prints the configuration of one router.
ospf() {
	echo "router id $1; protocol device { scan time 1; }"
	echo "protocol ospf v3 { area 0 { interface \"eth0\" { type ptp; hello 1; dead 20; retransmit 2; }; ${2:-} }; }"
}
ospf 192.0.2.1 'stubnet 2001:db8:1::/48;' >/etc/bird/bird.conf
ospf 192.0.2.2 >peer.conf

# Multicast wakes no container, so the client also connects to the control socket.
printf '%s\n' '[Socket]' 'ListenStream=7000' '[Install]' 'WantedBy=sockets.target' >/etc/systemd/system/control.socket
printf '%s\n' '[Service]' 'ExecStart=/usr/lib/systemd/systemd-socket-proxyd /run/bird/bird.ctl' \
	>/etc/systemd/system/control.service
systemctl enable --now control.socket
systemctl enable bird
systemctl restart bird
