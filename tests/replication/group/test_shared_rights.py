"""A member gives no more rights than the group does, where it cannot use a value or must reread its files."""

import contextlib

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import gossamer
from gossamer.base.compat import REDIS_70
from gossamer.config.config import Config
from gossamer.engine.commands.config import EngineSettings
from gossamer.replication.group.shared_values import SharedValues
from support.in_process.engines import new_engine


def values_of_old_member():
    engine = new_engine(compat=REDIS_70)
    EngineSettings(engine, Config(REDIS_70)).connect()
    return SharedValues(engine)


def wait_s(group, seconds):
    until = group.clock.time() + seconds
    group.wait_for(lambda: group.clock.time() >= until)


def write(values, entries):
    values.write(list(entries), entries)


def test_a_user_whose_rules_name_an_unknown_command_loses_its_earlier_rights():
    values = values_of_old_member()
    write(values, {b"user:app": b"1 on nopass ~* +@all"})
    assert values.engine.acl.users[b"app"].accepts(b"any")
    write(values, {b"user:app": b"1 on nopass ~* +@all -newer-command"})
    user = values.engine.acl.users[b"app"]
    assert not user.accepts(b"any") and not user.may_run(b"get")


def test_a_setting_that_a_member_refuses_does_not_keep_the_password_from_it():
    values = values_of_old_member()
    write(values, {b"setting:maxmemory-policy": b"=unknown", b"setting:requirepass": b"=pw"})
    default = values.engine.acl.default
    assert default.accepts(b"pw") and not default.accepts(b"other")


@pytest.mark.parametrize("is_primary", [True, False])
def test_a_file_from_acl_save_does_not_bring_back_a_deleted_user(tmp_path, is_primary):
    file = tmp_path / "users.acl"
    file.touch()
    with gossamer.Group(real_time=False, seed=1, aclfile=str(file)) as group:
        node = group.primary if is_primary else group.replicas[0]
        node.execute("ACL", "SETUSER", "app", "on", ">pw", "+@all")
        node.execute("ACL", "SAVE")
        assert "user app" in file.read_text()
        node.execute("ACL", "DELUSER", "app")
        node.restart()
        group.wait_until_ok()
        wait_s(group, 1)
        assert [each.execute("ACL", "USERS") for each in group.nodes] == [[b"default"]] * 3


def test_the_key_of_a_removed_member_is_revoked():
    with gossamer.Group(4, real_time=False, seed=1) as group:
        gone = group.replicas[0]
        others = [node for node in group.nodes if node is not gone]
        keys = gone.running().server.replication.quorum.group.sharing.copy.keys
        group.wait_for(lambda: bool(keys.login))

        def logins():
            with contextlib.ExitStack() as clients:
                for node in others:
                    client = clients.enter_context(node.client(protocol=2, retry=Retry(NoBackoff(), 0)))
                    with contextlib.suppress(redis.AuthenticationError):
                        yield client.execute_command(*keys.login)

        group.wait_for(lambda: len(list(logins())) == 3)
        gone.kill()
        wait_s(group, 1)
        group.primary.execute("REPLCONF", "QUORUM", "REMOVE", f"127.0.0.1:{gone.port}")
        for node in others:
            node.execute("CONFIG", "SET", "group-members", ",".join(f"127.0.0.1:{n.port}" for n in others))
        group.wait_for(lambda: not list(logins()))
