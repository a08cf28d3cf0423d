title: WireGuard in the kernel
packages: [wireguard-tools, nginx]
client_packages: [wireguard-tools]
units: [wg-quick@wg0, nginx]
state: none
# Not every kernel of a test machine has WireGuard.
qemu_only: [migration, sleep, snapshot, failover]
