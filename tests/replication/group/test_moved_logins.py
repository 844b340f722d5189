"""A session that arrives from another member has only the rights that this server's users give it."""

import pytest

from gossamer.base.errors import CommandError
from gossamer.server.group.sessions import restore_user
from support.in_process.engines import EngineClient, new_engine


@pytest.fixture
def moved():
    """A connection for the session, on a server with the users `app` and `off`."""
    engine = new_engine()
    admin = EngineClient(engine)
    admin.call("ACL", "SETUSER", "app", "on", ">pw", "~app:*", "+@all")
    admin.call("ACL", "SETUSER", "off", "off", ">pw", "~*", "+@all")
    admin.call("ACL", "SETUSER", "default", ">secret")
    return EngineClient(engine)


def test_a_login_from_release_04_keeps_its_user_and_that_users_limits(moved):
    """That release sends the name without a credential."""
    restore_user(moved.engine, moved.client, {b"user": b"app", b"authenticated": b"1"})
    assert moved.answer("SET", "app:1", 1) == b"OK"
    assert moved.answer("SET", "other", 1).startswith(b"-NOPERM")


@pytest.mark.parametrize(
    "fields",
    [
        {b"user": b"off"},
        {b"user": b"unknown"},
        {b"user": b"app", b"credential": b""},
        {b"user": b"app", b"credential": b"wrong", b"confirmed": b"another generation"},
    ],
)
def test_a_login_that_this_server_would_refuse_is_refused(moved, fields):
    with pytest.raises(CommandError, match="WRONGPASS"):
        restore_user(moved.engine, moved.client, fields | {b"authenticated": b"1"})
    assert moved.answer("GET", "app:1").startswith(b"-NOAUTH")


@pytest.mark.parametrize("fields", [{b"authenticated": b"1"}, {b"user": b"app", b"authenticated": b"0"}])
def test_a_session_without_a_login_needs_this_servers_password(moved, fields):
    restore_user(moved.engine, moved.client, fields)
    assert moved.answer("GET", "app:1").startswith(b"-NOAUTH")
