services:
  db:
    image: base
    user: mysql
    command: mariadbd --bind-address=0.0.0.0 --skip-name-resolve --init-file=/etc/mysql/init.sql
    volumes: ["db:/var/lib/mysql"]
    tmpfs: ["/run/mysqld:mode=777"]
    healthcheck: {test: mariadb-admin ping, interval: 5s, start_period: 5m}
  web:
    image: base
    command: apache2ctl -D FOREGROUND
    tmpfs: [/run/lock]
    volumes: [/var/log/apache2]
    ports: ["80:80"]
    depends_on: {db: {condition: service_healthy}}
volumes: {db: {}}
