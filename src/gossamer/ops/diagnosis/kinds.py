"""The kinds of findings that other rules or the planner refer to. Any other kind is declared beside its rule.

Rules name each other's kinds in both directions, so importing them from the rules would make cycles.
"""

from typing import Final

from gossamer.ops.diagnosis.changed_settings import became, is_lowered, is_raised
from gossamer.ops.diagnosis.finding import Kind

DOWN: Final = Kind("down", "A server accepts no connection, or does not answer.")
BACKLOG: Final = Kind("backlog", "A replica needed a full sync, because its primary's backlog was too small.")
CLIENT_BUFFERS: Final = Kind(
    "client-buffers", "A client's unread replies or unexecuted requests pile up in the server's memory."
)
CLUSTER_BUS: Final = Kind("cluster-bus", "A node answers clients, but not the pings of other nodes.")
CLUSTER_DOWN: Final = Kind("cluster-down", "Nodes refuse commands with `CLUSTERDOWN`.")
CLUSTER_VIEWS: Final = Kind(
    "cluster-views",
    "A node does not know another, a listed node was reset or has joined another cluster, or the nodes "
    "disagree about the owner of a slot.",
)
CONNECTION_CHURN: Final = Kind("connection-churn", "Clients open many connections, for a few commands each.")
CPU: Final = Kind(
    "cpu",
    "The main thread uses nearly a whole core, or is never idle under a CPU limit.",
    caused_by={"hz": is_raised, "maxmemory-samples": is_raised, "loglevel": became("debug")},
)
CUT_OFF: Final = Kind(
    "cut-off",
    "A replica is not connected to its primary. While it connects or loads its data, this is usually a notice.",
)
DENIED_COMMANDS: Final = Kind(
    "denied-commands", "An ACL user is repeatedly denied a command, a key or a channel."
)
DENIED_LOGINS: Final = Kind(
    "denied-logins", "Logins of a user fail repeatedly, or clients send a password to a server that has none."
)
ERRORS: Final = Kind("errors", "Commands fail with an error that no other finding explains.")
EVICTED_CLIENTS: Final = Kind(
    "evicted-clients",
    "Clients were disconnected by `maxmemory-clients`.",
    caused_by={"maxmemory-clients": is_lowered},
)
FAILOVER_BLOCKED: Final = Kind(
    "failover-blocked", "A primary is down, and its Sentinels or its cluster do not replace it."
)
FAILOVER_STUCK: Final = Kind("failover-stuck", "A `FAILOVER` command makes no progress, so writes wait.")
GUARDED: Final = Kind("guarded", "`safe-start-guard` on a primary is stopping writes or a sync.")
HOT_SHARD: Final = Kind("hot-shard", "One primary runs far more commands than the others.")
LAG: Final = Kind("lag", "A replica is far behind its primary, or keeps falling further behind.")
MASTERAUTH: Final = Kind(
    "masterauth",
    "A replica cannot log in to its primary, or a server's `masterauth` would fail at its next login.",
)
MEMORY: Final = Kind(
    "memory",
    "Memory is nearly full, or commands get `OOM`. For a cache that evicts keys and still has hits, this "
    "is normally a notice.",
    caused_by={"maxmemory": is_lowered},
)
MIN_REPLICAS: Final = Kind(
    "min-replicas",
    "`min-replicas-to-write` is not met, so writes get `NOREPLICAS`.",
    caused_by={"min-replicas-to-write": is_raised, "min-replicas-max-lag": is_lowered},
)
NO_CANDIDATE: Final = Kind("no-candidate", "The Sentinels could promote none of the replicas.")
NO_PASSWORD: Final = Kind(
    "no-password", "The server needs no password. This is critical if other hosts can connect."
)
NO_PRIMARY: Final = Kind("no-primary", "The servers replicate each other in a loop.")
NO_QUORUM: Final = Kind(
    "no-quorum", "Too few Sentinels are reachable to agree on a failover, or they share one ID."
)
OUTPUT_LIMIT: Final = Kind(
    "output-limit",
    "Clients were disconnected by `client-output-buffer-limit`.",
    caused_by={"client-output-buffer-limit": is_lowered},
)
PERSISTENCE: Final = Kind(
    "persistence", "The last snapshot, AOF write or AOF rewrite failed. Commands may get `MISCONF`."
)
QUERY_LIMIT: Final = Kind(
    "query-limit",
    "Clients were disconnected by `client-query-buffer-limit`.",
    caused_by={"client-query-buffer-limit": is_lowered},
)
QUORUM_LAG: Final = Kind("quorum-lag", "Writes wait long to be committed.")
QUORUM_LOST: Final = Kind("quorum-lost", "The primary has lost its majority, and refuses reads and writes.")
READONLY: Final = Kind("readonly", "Clients write to a replica, and get `READONLY`.")
REDIRECTS: Final = Kind("redirects", "A node keeps answering `MOVED`, although no slot has moved.")
SENTINEL_COMMANDS: Final = Kind(
    "sentinel-commands",
    "The servers deny or have renamed a command that Sentinels need. If only a promotion needs the command, this "
    "shows only after a failover has tried it.",
)
SENTINEL_DOWN: Final = Kind(
    "sentinel-down", "Sentinels flag the primary as down, although it answers this tool."
)
SENTINEL_LOGIN: Final = Kind("sentinel-login", "Sentinels cannot log in to the servers, or to each other.")
SENTINEL_PRIMARY: Final = Kind(
    "sentinel-primary", "Sentinels name a replica or a dead server, or disagree about the primary."
)
SLOTS: Final = Kind("slots", "Some slots have no owner, or their owner has lost its `nodes.conf`.")
SLOW_ANSWERS: Final = Kind("slow-answers", "A server accepts connections, but takes seconds to answer.")
SLOW_COMMANDS: Final = Kind(
    "slow-commands", "Slow commands stall the server repeatedly, or take a large share of its time."
)
SLOW_DISK: Final = Kind("slow-disk", "Clients wait for the AOF.", caused_by={"appendfsync": became("always")})
STALLED: Final = Kind("stalled", "A replica's link is up, but it applies no writes although it lacks some.")
STALLS: Final = Kind(
    "stalls", "Work outside commands, such as forks, eviction or defragmentation, delays the clients."
)
STARVED: Final = Kind(
    "starved", "Requests wait although the server computes little, as under a container's CPU limit."
)
SYNC_LOOP: Final = Kind(
    "sync-loop", "A full sync keeps failing, for example at `client-output-buffer-limit`."
)
SYNC_REFUSED: Final = Kind("sync-refused", "`safe-start-guard` on a replica refuses the primary's data.")
TILT: Final = Kind("tilt", "A Sentinel is in TILT mode.")
TWO_PRIMARIES: Final = Kind(
    "two-primaries",
    "Two servers of one shard accept writes. Without Sentinels or a cluster, this is found only if you name both.",
)
WAIT: Final = Kind("wait", "Clients call `WAIT` for more replicas than acknowledge.")
