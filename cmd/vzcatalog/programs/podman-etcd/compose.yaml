services:
  store:
    image: base
    command: etcd --data-dir /data --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://store:2379
    volumes: ["data:/data"]
  gateway:
    image: base
    command: etcd gateway start --listen-addr 0.0.0.0:2379 --endpoints store:2379 --retry-delay 1s
    tty: true
    ports: ["2379:2379"]
    depends_on: [store]
volumes: {data: {}}
