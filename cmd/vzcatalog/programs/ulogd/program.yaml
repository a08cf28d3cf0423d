title: ulogd with NFLOG
packages: [ulogd2, nftables, nginx]
units: [ulogd2, nginx]
state: none
