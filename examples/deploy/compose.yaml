# Three nodes, a backup job, and an application with the gateway beside it. See README.md.

x-settings: &settings
  ASPEN_PEERS: aspen-0,aspen-1,aspen-2
  ASPEN_SECRET_FILE: /run/secrets/secret

x-node: &node
  image: aspen
  command: [node, --data, /var/lib/aspen/node]
  secrets: [secret]
  restart: unless-stopped
  stop_grace_period: 30s
  # Compose does not restart an unhealthy container, so the one check reports readiness.
  healthcheck:
    test: [CMD, aspen, cluster, ready]
    interval: 5s
    timeout: 15s
    start_period: 60s

services:
  aspen-0:
    <<: *node
    environment:
      <<: *settings
      ASPEN_ADVERTISE: aspen-0
    volumes: ["aspen-0:/var/lib/aspen"]

  aspen-1:
    <<: *node
    environment:
      <<: *settings
      ASPEN_ADVERTISE: aspen-1
    volumes: ["aspen-1:/var/lib/aspen"]

  aspen-2:
    <<: *node
    environment:
      <<: *settings
      ASPEN_ADVERTISE: aspen-2
    volumes: ["aspen-2:/var/lib/aspen"]

  # Runs only on request: docker compose run --rm backup
  backup:
    image: aspen
    profiles: [backup]
    entrypoint: [sh, -ec]
    command:
      - |
        ASPEN_CONNECT=$$(aspen auth ticket --admin)
        export ASPEN_CONNECT
        aspen backup "/var/lib/aspen/backup-$$(date -u +%Y%m%dT%H%M%S)"
    environment: *settings
    secrets: [secret]
    # A new volume takes its owner from the image's directory.
    volumes: ["backups:/var/lib/aspen"]

  # Replace this with your application. It has psql, with which you can try the gateway.
  app:
    image: postgres:17
    command: [sleep, infinity]
    init: true
    environment:
      PGHOST: 127.0.0.1
      PGPORT: "5432"
      PGUSER: app

  gateway:
    image: aspen
    command: [gateway, --listen, "127.0.0.1:5432"]
    # Shares the application's loopback interface.
    network_mode: service:app
    environment:
      ASPEN_CONNECT: /run/secrets/ticket
    secrets: [ticket]
    restart: unless-stopped

secrets:
  secret:
    file: secrets/secret
  ticket:
    file: secrets/ticket

volumes:
  aspen-0:
  aspen-1:
  aspen-2:
  backups:
