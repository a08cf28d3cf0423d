title: RabbitMQ
packages: [rabbitmq-server]
client_packages: [python3-pika]
units: [rabbitmq-server]
state: disk
