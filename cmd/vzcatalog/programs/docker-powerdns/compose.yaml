services:
  server:
    image: base
    command: pdns_server --socket-dir=/tmp --allow-dnsupdate-from=172.30.0.0/24 --security-poll-suffix=
    volumes: ["zones:/var/lib/powerdns"]
  proxy:
    image: base
    command: nginx -g "daemon off;"
    volumes: [/var/log/nginx]
    ports: ["53:53", "53:53/udp"]
    depends_on: [server]
networks: {default: {ipam: {config: [{subnet: 172.30.0.0/24}]}}}
volumes: {zones: {}}
