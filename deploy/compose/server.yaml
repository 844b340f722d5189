# One server with a password and an AOF. Other services reach it at redis:6379, and this machine at 127.0.0.1:6379.
#
#   echo "REDIS_PASSWORD=$(openssl rand -hex 32)" > deploy/compose/.env
#   docker compose -f deploy/compose/server.yaml up -d
services:
  redis:
    image: gossamer:redis-8.8
    build:
      context: ../..
      dockerfile: deploy/Containerfile
      target: drop-in
      args: {COMPAT: "redis:8.8"}
    command: [--appendonly, "yes", --requirepass, "${REDIS_PASSWORD:?set it in deploy/compose/.env}"]
    environment:
      REDISCLI_AUTH: ${REDIS_PASSWORD}
    healthcheck:
      test: [CMD, redis-cli, -e, ping] # without -e, an error such as LOADING counts as healthy
      interval: 5s
      start_period: 2h # for loading; it ends at the first PONG
    ports: ["127.0.0.1:6379:6379"]
    volumes: ["data:/data"]
    user: redis
    read_only: true
    cap_drop: [ALL]
    restart: unless-stopped
    stop_grace_period: 1h # the default of 10 s can be too short for the last snapshot

volumes:
  data:
