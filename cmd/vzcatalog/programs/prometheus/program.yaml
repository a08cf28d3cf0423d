title: Prometheus with the node exporter
packages: [prometheus, prometheus-node-exporter]
units: [prometheus, prometheus-node-exporter]
state: disk
