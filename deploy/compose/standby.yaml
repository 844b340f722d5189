# Makes the empty servers of server.yaml or group.yaml the standby of another site (docs/guides/standby.md). Put that site's address
# into standby/targets.toml, and its password into .env as REMOTE_PASSWORD.
#
#   docker compose -f deploy/compose/group.yaml -f deploy/compose/standby.yaml up -d
#   docker compose -f deploy/compose/group.yaml -f deploy/compose/standby.yaml exec standby gossamer standby status @site-b
services:
  standby:
    image: gossamer:redis-8.8
    # The first time, site-b becomes the standby. Afterwards the sites store their roles.
    command: [gossamer, standby, run, "@site-a", "@site-b"]
    environment:
      GOSSAMER_TARGETS: /etc/gossamer/targets.toml
      LOCAL_PASSWORD: ${REDIS_PASSWORD:?set it in deploy/compose/.env}
      REMOTE_PASSWORD: ${REMOTE_PASSWORD:?set it in deploy/compose/.env}
      # Keys are saved in both places before they are replaced, so these must outlive the container.
      XDG_STATE_HOME: /data
      TMPDIR: /data
    healthcheck:
      test: [CMD-SHELL, gossamer standby status @site-b || exit 1] # Docker defines only 0 and 1
      interval: 30s
      start_period: 12h # for the first copy; it ends at the first success
    volumes: ["./standby:/etc/gossamer:ro", "standby:/data"]
    user: redis
    read_only: true
    cap_drop: [ALL]
    restart: unless-stopped

volumes:
  standby:
