title: Docker with WordPress and MariaDB
base: wordpress
engine: docker
