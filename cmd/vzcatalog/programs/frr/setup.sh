# The client asks the kernel of the container for its routes.
cat >/etc/systemd/system/routes.socket <<'END'
[Socket]
ListenStream=8179
Accept=yes
[Install]
WantedBy=sockets.target
END
cat >/etc/systemd/system/routes@.service <<'END'
[Service]
ExecStart=ip route show protocol bgp
StandardOutput=socket
END
systemctl enable --now routes.socket

sed -i 's/^bgpd=no/bgpd=yes/' /etc/frr/daemons
cat >>/etc/frr/frr.conf <<'END'
router bgp 65001
 no bgp ebgp-requires-policy
 neighbor clients peer-group
 neighbor clients remote-as 65002
 bgp listen range 0.0.0.0/0 peer-group clients
END
systemctl restart frr
