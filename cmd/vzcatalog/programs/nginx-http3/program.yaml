title: nginx with HTTP/3 and `reuseport`, one worker
packages: [nginx, openssl]
client_packages: [python3-aioquic]
units: [nginx]
state: none
