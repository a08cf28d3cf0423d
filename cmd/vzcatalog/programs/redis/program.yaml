title: Redis
packages: [redis-server]
client_packages: [python3-redis]
units: [redis-server]
state: memory
