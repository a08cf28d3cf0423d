title: Podman with etcd and its gateway
base: etcd
engine: podman
