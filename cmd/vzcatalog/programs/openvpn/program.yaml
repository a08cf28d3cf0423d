title: OpenVPN
packages: [openvpn, nginx]
client_packages: [openvpn]
units: [openvpn-server@catalog, nginx]
state: none
flags: [--feature, tun]
