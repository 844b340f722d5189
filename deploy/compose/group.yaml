# A group of three servers, a monitor, and continuous backups. Other services reach the group at redis:6379, which
# resolves to every running member. The monitor is at http://127.0.0.1:63790/. For podman-compose, use 1.0.6 or later.
#
#   printf 'REDIS_PASSWORD=%s\nMONITOR_PASSWORD=%s\n' $(openssl rand -hex 32) $(openssl rand -hex 16) > deploy/compose/.env
#   docker compose -f deploy/compose/group.yaml build
#   docker compose -f deploy/compose/group.yaml up -d
x-common: &common
  image: gossamer:redis-8.8
  environment:
    REDISCLI_AUTH: ${REDIS_PASSWORD}
  user: redis
  read_only: true
  cap_drop: [ALL]
  restart: unless-stopped

x-member: &member
  <<: *common
  command:
    - --group-members
    - redis-1:6379,redis-2:6379,redis-3:6379
    - --save # no snapshots: a member starts from its AOF
    - ""
    - --requirepass
    - ${REDIS_PASSWORD:?set it in deploy/compose/.env}
  healthcheck:
    test: [CMD, redis-cli, -e, ping] # PONG means that this member has the data and votes
    interval: 5s
    start_period: 2h # for loading and syncing; it ends at the first PONG
  networks:
    default:
      aliases: [redis]
  stop_grace_period: 5m

services:
  redis-1:
    <<: *member
    build:
      context: ../..
      dockerfile: deploy/Containerfile
      target: drop-in
      args: {COMPAT: "redis:8.8"}
    volumes: ["data-1:/data"]
  redis-2:
    <<: *member
    volumes: ["data-2:/data"]
  redis-3:
    <<: *member
    volumes: ["data-3:/data"]

  # A volume is lost with this machine. For a store elsewhere, replace /data here and in the monitor with s3://BUCKET/PATH.
  backup:
    <<: *common
    command: [gossamer, backup, follow, "redis:6379", /data, --system, redis, --keep, "daily=7,weekly=4"]
    volumes: ["backups:/data"]
    tmpfs: [/tmp]

  monitor:
    <<: *common
    command: [gossamer, stat, "redis:6379", --server, --bind, 0.0.0.0, --backups, /data]
    environment:
      REDISCLI_AUTH: ${REDIS_PASSWORD}
      GOSSAMER_STAT_PASSWORD: ${MONITOR_PASSWORD:?set it in deploy/compose/.env}
    ports: ["127.0.0.1:63790:63790"]
    volumes: ["backups:/data:ro"]

networks:
  default:

volumes:
  data-1:
  data-2:
  data-3:
  backups:
