title: Docker of Debian sid with containerd's image store, Caddy and Node.js
base: nodejs
engine: docker
packages: [caddy]
unstable: true
