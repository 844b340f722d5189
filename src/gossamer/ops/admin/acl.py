"""`gossamer acl TOOL`: the smallest user that a tool needs.

Owns the list of commands that each tool sends. `tests/ops/admin/test_acl.py` runs the tools as these users, and
checks that no command is missing and none is unneeded.
"""

from __future__ import annotations

import secrets
from typing import Final

CLUSTER_CHANGES: Final = (
    "info time dbsize scan dump type restore restore-asking asking migrate memory|usage function|dump function|list "
    "function|restore command|info config|set config|rewrite cluster"
)
TOOLS: Final = {
    "stat": "info cluster|info cluster|nodes",
    "stat keys": "info cluster|info cluster|nodes scan type select readonly memory|usage object|freq",
    "doctor": "info cluster|info cluster|nodes config|get",
    "config get": "info cluster|nodes config|get",
    "config diff": "info cluster|nodes config|get",
    "config set": "info cluster|nodes config|get config|set config|rewrite",
    "keys count": "info cluster|nodes scan select",
    "keys delete": "info cluster|nodes scan select unlink",
    "keys expire": "info cluster|nodes scan select pexpire",
    "failover": "info cluster|nodes cluster|failover failover replicaof client|list client|pause client|unpause "
    "config|rewrite subscribe",
    "rdb": "info cluster|nodes psync replconf",
    "backup": "info cluster|nodes psync replconf",
    "cluster check": "info cluster|nodes dbsize time",
    "cluster info": "info cluster|nodes dbsize",
    "cluster where": "info cluster|nodes",
    "cluster join": f"{CLUSTER_CHANGES} client|setname client|list",
    "cluster": CLUSTER_CHANGES,  # every verb that changes a cluster
}
CHANNELS: Final = {"failover": "__sentinel__:hello"}  # where Sentinels announce themselves


def user_for(tool: str, name: str = "") -> str:
    """The line for redis-cli, with a new random password."""
    rules = "".join(f" +{command}" for command in TOOLS[tool].split())
    channel = f" &{CHANNELS[tool]}" if tool in CHANNELS else ""
    user = name or f"gossamer-{tool.replace(' ', '-')}"
    return f"ACL SETUSER {user} on >{secrets.token_urlsafe(24)} ~* resetchannels{channel}{rules}"
