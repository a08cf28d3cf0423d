sed -i s/localhost:9100/exporter:9100/ /etc/prometheus/prometheus.yml
