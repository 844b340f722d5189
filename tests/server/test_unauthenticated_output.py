"""A client that has not logged in cannot make the server keep much output for it."""

import pytest

from gossamer.base.compat import REDIS_72
from gossamer.config.config import Config
from gossamer.server.network.output_limits import OutputLimits
from support.in_process.engines import EngineClient, new_engine


@pytest.mark.parametrize("pending_bytes", [17 * 1024, 17 * 1024 + 1])
def test_unread_replies_are_limited_until_the_login(pending_bytes):
    engine = new_engine()
    EngineClient(engine).call("ACL", "SETUSER", "default", ">pw")
    limits = OutputLimits(engine.loop_state, Config(REDIS_72))
    limits.follow()
    stranger = EngineClient(engine)
    assert stranger.call("AUTH", "wrong").is_error
    assert limits.check_pending(stranger.client, pending_bytes) == (pending_bytes > 17 * 1024)
    assert stranger.answer("AUTH", "pw") == b"OK"
    assert not limits.check_pending(stranger.client, pending_bytes)
