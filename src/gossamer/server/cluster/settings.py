"""Copies the directives into the settings of the cluster's state machine."""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.cluster.core import Core
from gossamer.cluster.gossip import is_name
from gossamer.cluster.nodes import BUS_PORT_DISTANCE
from gossamer.cluster.quorum import name_voters
from gossamer.cluster.routing import ENDPOINT_HOSTNAME, ENDPOINT_IP, ENDPOINT_UNKNOWN, Router
from gossamer.cluster.wire import NO_FAILOVER, SUPPORTS_LIGHT
from gossamer.config.config import Config
from gossamer.server.log import LEVELS

KEPT_MAX: Final = 1 << 30
ENDPOINTS: Final = {b"ip": ENDPOINT_IP, b"hostname": ENDPOINT_HOSTNAME, b"unknown-endpoint": ENDPOINT_UNKNOWN}
CONFIG_NAMES: Final = (
    "cluster-node-timeout", "cluster-replica-validity-factor", "repl-ping-replica-period",
    "cluster-migration-barrier", "cluster-allow-replica-migration", "cluster-require-full-coverage",
    "cluster-allow-reads-when-down", "cluster-allow-pubsubshard-when-down", "cluster-replica-no-failover",
    "cluster-link-sendbuf-limit", "cluster-announce-ip", "cluster-announce-port", "cluster-announce-tls-port",
    "cluster-announce-bus-port", "cluster-announce-hostname", "cluster-announce-human-nodename",
    "cluster-announce-client-ipv4", "cluster-announce-client-ipv6", "cluster-preferred-endpoint-type",
    "cluster-slot-stats-enabled", "cluster-blacklist-ttl", "cluster-voters",
    "cluster-announce-client-port", "cluster-announce-client-tls-port", "availability-zone",
    "cluster-manual-failover-timeout", "cluster-slot-migration-log-max-len", "slot-migration-max-failover-repl-bytes",
    "cluster-slot-migration-write-pause-timeout", "cluster-slot-migration-handoff-max-lag-bytes", "loglevel",
)  # fmt: skip


def apply_settings(config: Config, router: Router) -> None:
    state = router.core.state
    settings = state.settings
    settings.compat = config.compat
    settings.node_timeout_ms = config.settings.cluster_node_timeout
    settings.replica_validity_factor = config.settings.cluster_replica_validity_factor
    settings.repl_ping_period_ms = config.settings.repl_ping_replica_period * 1000
    settings.migration_barrier = config.settings.cluster_migration_barrier
    settings.allow_replica_migration = config.settings.cluster_allow_replica_migration
    settings.require_full_coverage = config.settings.cluster_require_full_coverage
    settings.allow_reads_when_down = config.settings.cluster_allow_reads_when_down
    settings.allow_pubsubshard_when_down = config.settings.cluster_allow_pubsubshard_when_down
    settings.replica_no_failover = config.settings.cluster_replica_no_failover
    settings.link_limit_bytes = config.settings.cluster_link_sendbuf_limit
    settings.forgotten_ms = max(config.settings.cluster_blacklist_ttl, 0) * 1000
    settings.manual_failover_ms = config.settings.cluster_manual_failover_timeout
    settings.kept_migrations = min(config.settings.cluster_slot_migration_log_max_len, KEPT_MAX)
    settings.migration_offer_ms = config.settings.cluster_slot_migration_write_pause_timeout
    settings.migration_lag_bytes = config.settings.slot_migration_max_failover_repl_bytes
    if "cluster-slot-migration-handoff-max-lag-bytes" in config.names:
        settings.migration_lag_bytes = config.settings.cluster_slot_migration_handoff_max_lag_bytes
    settings.announced_ip = announced(config, router.core, "cluster-announce-ip")
    names = config.settings.cluster_voters
    name_voters(state, names.split(b",") if names else [], router.core.now_ms)
    settings.log_level = LEVELS[config.settings.loglevel]
    router.endpoint_type = ENDPOINTS[config.settings.cluster_preferred_endpoint_type]
    router.bus_is_encrypted = config.settings.tls_cluster
    router.usage.switch(config.settings.cluster_slot_stats_enabled)
    announce(config, router.core)
    router.core.state_check_due = True


def announce(config: Config, core: Core) -> None:
    """Set the address details that this node announces to others."""
    state = core.state
    myself = state.myself
    plain: i64 = config.settings.cluster_announce_port or config.settings.port
    encrypted: i64 = config.settings.cluster_announce_tls_port or config.settings.tls_port
    over_tls: bool = config.settings.tls_cluster
    myself.port = encrypted if over_tls else plain
    myself.plain_port = plain if over_tls else 0
    myself.bus_port = config.settings.cluster_announce_bus_port or bus_port(config)
    if state.settings.announced_ip:
        myself.ip = state.settings.announced_ip
    myself.hostname = config.settings.cluster_announce_hostname
    if config.compat.since_72:
        myself.human_name = announced(config, core, "cluster-announce-human-nodename")
    if config.compat.announces_client_ips:
        myself.flags |= SUPPORTS_LIGHT
        myself.client_ipv4 = config.settings.cluster_announce_client_ipv4
        myself.client_ipv6 = config.settings.cluster_announce_client_ipv6
    myself.client_port = config.settings.cluster_announce_client_port
    myself.client_tls_port = config.settings.cluster_announce_client_tls_port
    if config.compat.announces_ports_and_zone:
        myself.zone = announced(config, core, "availability-zone")
    if config.settings.cluster_replica_no_failover:
        myself.flags |= NO_FAILOVER
    else:
        myself.flags &= ~NO_FAILOVER


def announced(config: Config, core: Core, name: str) -> bytes:
    """The value of a directive, or nothing if it would corrupt nodes.conf, which has no quoting."""
    value = config.text(name)
    if is_name(value):
        return value
    core.event_log.warning(f"'{name}' is not announced: its value contains a blank, a quote or a comma")
    return b""


def bus_port(config: Config) -> i64:
    base = config.settings.tls_port if config.settings.tls_cluster else config.settings.port
    return config.settings.cluster_port or base + BUS_PORT_DISTANCE
