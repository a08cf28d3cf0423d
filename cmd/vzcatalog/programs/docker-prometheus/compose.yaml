services:
  server:
    image: base
    user: prometheus
    command: prometheus --web.enable-remote-write-receiver
    read_only: true
    volumes: ["metrics:/var/lib/prometheus"]
    ports: ["9090:9090"]
  exporter:
    image: base
    command: prometheus-node-exporter
    pid: host
volumes: {metrics: {}}
