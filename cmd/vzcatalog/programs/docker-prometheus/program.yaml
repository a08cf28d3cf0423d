title: Docker with Prometheus and the node exporter
base: prometheus
engine: docker
