title: etcd
packages: [etcd-server]
units: [etcd]
state: disk
