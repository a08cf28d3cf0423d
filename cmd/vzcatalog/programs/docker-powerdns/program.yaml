title: Docker with nginx, PowerDNS and SQLite
base: powerdns
engine: docker
packages: [nginx, libnginx-mod-stream]
