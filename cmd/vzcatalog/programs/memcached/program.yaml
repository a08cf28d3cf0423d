title: memcached
packages: [memcached]
client_packages: [python3-pymemcache]
units: [memcached]
state: memory
