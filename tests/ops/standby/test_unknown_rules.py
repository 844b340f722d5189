"""An ACL line or rule that the tool does not understand means that the node is not protected."""

from __future__ import annotations

import pytest

from gossamer.ops.common.client import Connection
from support.servers import ServerProcess
from support.tools.data_path import AT_ONCE, do
from support.tools.standby_pairs import (
    Run,
    accepts_writes,
    done,
    standby,
    status,
)

pytestmark = [pytest.mark.processes, pytest.mark.peers]


@pytest.mark.parametrize("line", [b"role apps ~* +@all", b"user app on nopass resetchannels -@all role=apps"])
def test_roles_are_reported_and_stop_a_switchover_but_no_promotion(line, monkeypatch):
    """The lines are those of Valkey 9.2."""
    call_each = Connection.call_each

    def with_line(connection, requests):
        replies = zip(requests, call_each(connection, requests), strict=True)
        return [[*reply, line] if list(request) == ["ACL", "LIST"] else reply for request, reply in replies]

    monkeypatch.setattr(Connection, "call_each", with_line)
    with ServerProcess("valkey-server-9", AT_ONCE) as a, ServerProcess("valkey-server-9", AT_ONCE) as b:
        with Run(a, b) as run:
            run.wait_for("follows")
        assert b"role" not in do(b, "ACL USERS") and not accepts_writes(b)
        assert "does not understand" in str(status(b))
        assert "does not understand" in standby("switchover", a, b)[1]["error"]
        assert accepts_writes(a) and not accepts_writes(b)
        done("promote", b)
        assert accepts_writes(b)
