services:
  app:
    image: base
    command: node /srv/catalog/app.js
    tty: true
    stdin_open: true
    networks: [back]
  proxy:
    image: base
    command: caddy reverse-proxy --from :8080 --to app:8080
    networks: [default, back]
    ports: ["8080:8080"]
networks: {back: {internal: true}}
