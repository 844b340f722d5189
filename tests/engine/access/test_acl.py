"""Users: passwords, selectors, ACL files, and what the rules mean for the clients of an engine."""

import hashlib

import pytest

from gossamer.base.clock import ManualClock
from gossamer.base.compat import REDIS_70, REDIS_72, VALKEY_80, VALKEY_91, Compat
from gossamer.base.limits import Limits
from gossamer.base.rng import Random64
from gossamer.config.config import Config, ConfigBackend
from gossamer.config.file import FileError, rewritten
from gossamer.engine.access.confirming import end_revoked_logins
from gossamer.engine.access.enforcing import log_in_by_certificate
from gossamer.engine.access.managing import UsersRefused, start_users
from gossamer.engine.access.users import MEMBER_USER, Acl, OpenParenthesis, RuleRefused, merged_selectors
from gossamer.engine.client import CLIENT_ACL_RESTRICTED, Client, ClientTransport
from gossamer.engine.commands.config import EngineSettings
from gossamer.engine.engine import Engine
from gossamer.engine.waits.reasons import RELAYED
from gossamer.server.command_table import all_commands
from support.in_process.engines import EngineClient, new_engine

VERSIONS = (REDIS_70, REDIS_72, VALKEY_80)
PW = hashlib.sha256(b"pw").hexdigest().encode()


class Files(ConfigBackend):
    """Files in memory; `full` refuses to write."""

    def __init__(self) -> None:
        self.content: dict[bytes, bytes] = {}
        self.full = False

    def read_file(self, path: bytes) -> bytes:
        if path not in self.content:
            raise FileNotFoundError(2, "No such file or directory")
        return self.content[path]

    def replace_file(self, path: bytes, content: bytes) -> None:
        if self.full:
            raise OSError(28, "No space left on device")
        self.content[path] = content


class Bridge(ClientTransport):
    def __init__(self, engine: Engine, client: Client) -> None:
        self.engine = engine
        self.client = client

    def close(self) -> None:
        self.engine.free_client(self.client)


class World:
    """An engine and its clients, without sockets."""

    def __init__(self, compat: Compat = REDIS_72, users: str = "", aclfile: bytes = b"") -> None:
        limits = Limits()
        limits.compat = compat
        self.files = Files()
        self.config = Config(compat, self.files)
        for number, line in enumerate(users.splitlines(), 1):
            words = line.encode().split()
            self.config.users.append((number, line.encode(), words))
        self.config.put("aclfile", aclfile)
        self.engine = Engine(ManualClock(1_700_000_000_000_000), limits, Random64(1), 16)
        EngineSettings(self.engine, self.config).connect()
        self.engine.add_commands(all_commands())

    def start(self) -> World:
        start_users(self.engine, self.config)
        return self

    def client(self, user: bytes = b"", password: bytes = b"x") -> Client:
        client = self.engine.new_client()
        client.transport = Bridge(self.engine, client)
        if user:
            assert self.ask(client, b"AUTH", user, password) == b"+OK\r\n"
        return client

    def ask(self, client: Client, *words: bytes) -> bytes:
        client.reply.out.truncate(0)
        self.engine.execute(client, list(words))
        return client.reply.out.getvalue()

    def line(self, client: Client, text: str) -> bytes:
        return self.ask(client, *text.encode().split())


def acl(compat: Compat = REDIS_72) -> Acl:
    return World(compat).engine.acl


# -- users ---------------------------------------------------------------------------------------------------


def test_a_password_is_kept_as_its_hash_only():
    user = acl().changed(b"u", [b"on", b">pw"])
    assert user.passwords == [PW]
    assert user.accepts(b"pw") and not user.accepts(b"PW") and not user.accepts(PW)
    assert b"pw" not in user.text().split()


def test_a_user_that_is_off_accepts_no_password():
    assert not acl().changed(b"u", [b"nopass"]).accepts(b"x")
    assert acl().changed(b"u", [b"nopass", b"on"]).accepts(b"x")


def test_a_password_ends_nopass_and_nopass_ends_passwords():
    user = acl().changed(b"u", [b"on", b"nopass", b">pw"])
    assert not user.accepts(b"x")
    user.apply(b"nopass")
    assert user.passwords == [] and user.accepts(b"x")
    user.apply(b"resetpass")
    assert not user.accepts(b"x")


def test_a_change_with_one_bad_rule_changes_nothing():
    world = World()
    client = world.client()
    world.line(client, "ACL SETUSER u on >pw +get ~a*")
    before = world.engine.acl.users[b"u"].text()
    with pytest.raises(RuleRefused):
        world.engine.acl.changed(b"u", [b"+@all", b"+nosuch"])
    assert world.line(client, "ACL SETUSER u +@all +nosuch").startswith(
        b"-ERR Error in ACL SETUSER modifier '+nosuch'"
    )
    assert world.engine.acl.users[b"u"].text() == before


@pytest.mark.parametrize("compat", VERSIONS)
def test_a_users_line_recreates_the_user(compat):
    world = World(compat)
    client = world.client()
    world.line(client, "ACL SETUSER u on >pw +@read -get +config|get ~a* %R~b &c (+set ~d) (~* &* +@all)")
    line = world.engine.acl.lines()[1]
    assert line.startswith(b"user u on ")
    users, errors = world.engine.acl.parsed(b"f", line)
    assert errors == []
    assert users[b"u"].text() == world.engine.acl.users[b"u"].text()


def test_a_request_needs_one_selector_that_allows_all_of_it():
    world = World()
    client = world.client()
    world.line(client, "ACL SETUSER u on nopass +get +copy ~a* (+set +copy ~b*)")
    user = world.client(b"u")
    assert world.line(user, "GET a1") == b"$-1\r\n"
    assert world.line(user, "SET b1 x") == b"+OK\r\n"
    assert world.line(user, "SET a1 x").startswith(b"-NOPERM")
    assert world.line(user, "GET b1").startswith(b"-NOPERM")
    assert world.line(user, "COPY a1 b1").startswith(b"-NOPERM")


def test_a_selector_may_span_arguments_but_must_end():
    assert merged_selectors([b"on", b"(+get", b"~a*)", b"off"], True) == [b"on", b"(+get ~a*)", b"off"]
    with pytest.raises(OpenParenthesis) as refused:
        merged_selectors([b"(+get", b"~a*"], True)
    assert refused.value.word == b"(+get"


def test_the_default_user_cannot_be_removed():
    world = World()
    admin = world.client()
    assert world.line(admin, "ACL SETUSER app") == b"+OK\r\n"
    assert world.line(admin, "ACL DELUSER app default") == b"-ERR The 'default' user cannot be removed\r\n"
    assert world.line(admin, "ACL USERS") == b"*2\r\n$3\r\napp\r\n$7\r\ndefault\r\n"


# -- what it costs -------------------------------------------------------------------------------------------


def test_an_unrestricted_user_skips_the_checks():
    world = World()
    admin = world.client()
    assert admin.flags == 0
    world.line(admin, "ACL SETUSER u on nopass +@all ~* &*")
    user = world.client(b"u")
    assert user.flags == 0
    world.line(admin, "ACL SETUSER u -debug")
    assert user.flags & CLIENT_ACL_RESTRICTED
    world.line(admin, "ACL SETUSER u (+@all ~* &*)")
    assert user.flags == 0


# -- clients -------------------------------------------------------------------------------------------------


def test_requirepass_is_the_default_users_password():
    world = World()
    early = world.client()
    world.line(early, "CONFIG SET requirepass pw")
    assert world.line(early, "PING") == b"+PONG\r\n"
    late = world.client()
    assert world.line(late, "PING") == b"-NOAUTH Authentication required.\r\n"
    assert world.line(late, "AUTH no").startswith(b"-WRONGPASS")
    assert world.line(late, "AUTH pw") == b"+OK\r\n"
    assert world.line(late, "PING") == b"+PONG\r\n"
    assert world.engine.acl.default.passwords == [PW]


def test_removing_a_user_disconnects_its_clients():
    world = World()
    admin = world.client()
    world.line(admin, "ACL SETUSER u on nopass +@all ~* &*")
    user, other = world.client(b"u"), world.client()
    assert world.line(admin, "ACL DELUSER u nobody") == b":1\r\n"
    assert user.closed and not other.closed
    world.line(admin, "ACL SETUSER u on nopass +@all")
    itself = world.client(b"u")
    assert world.line(itself, "ACL DELUSER u") == b":1\r\n"
    assert itself.close_after_reply


def test_a_subscriber_is_disconnected_when_its_channel_is_revoked():
    world = World()
    admin = world.client()
    world.line(admin, "ACL SETUSER u on nopass +@all &news &old* ~*")
    listener, reader = world.client(b"u"), world.client(b"u")
    world.line(listener, "SUBSCRIBE news old1")
    world.line(admin, "ACL SETUSER u resetchannels &old? &n*")
    assert not listener.closed
    world.line(admin, "ACL SETUSER u resetchannels &n*")
    assert listener.closed and not reader.closed


def test_a_denied_command_breaks_the_transaction_that_is_queued():
    world = World()
    world.line(world.client(), "ACL SETUSER u on nopass +@all -set ~*")
    user = world.client(b"u")
    world.line(user, "MULTI")
    assert world.line(user, "SET a 1") == b"-NOPERM User u has no permissions to run the 'set' command\r\n"
    assert world.line(user, "EXEC").startswith(b"-EXECABORT")
    assert [(e.context, e.denied) for e in world.engine.acl.log.entries] == [(b"multi", b"set")]


def test_a_script_may_do_what_its_caller_may():
    pytest.importorskip("lupa")
    world = World()
    world.line(world.client(), "ACL SETUSER u on nopass +@all -set ~a*")
    user = world.client(b"u")
    assert world.ask(user, b"EVAL", b"return redis.call('get','a')", b"0") == b"$-1\r\n"
    assert b"ACL failure in script" in world.ask(user, b"EVAL", b"return redis.call('get','b')", b"0")
    assert b"ACL failure in script" in world.ask(user, b"EVAL", b"return redis.call('set','a',1)", b"0")
    answer = world.ask(
        user, b"EVAL", b"return redis.acl_check_cmd('get','a') and not redis.acl_check_cmd('get','b')", b"0"
    )
    assert answer == b":1\r\n"
    assert [(e.context, e.denied) for e in world.engine.acl.log.entries] == [(b"lua", b"set"), (b"lua", b"b")]


@pytest.mark.parametrize("name", ["SORT", "SORT_RO"])
def test_cve_2023_41053_sort_reads_no_key_that_is_out_of_bounds(name):
    world = World()
    admin = world.client()
    world.line(admin, "RPUSH a1 2 1")
    world.line(admin, "ACL SETUSER u on nopass +@all %R~* ~x")
    world.line(admin, "ACL SETUSER v on nopass +@all ~a*")
    reads_all, reads_some = world.client(b"u"), world.client(b"v")
    assert world.line(reads_all, f"{name} a1 BY w* GET v*").startswith(b"*2")
    assert world.line(reads_some, f"{name} a1").startswith(b"*2")
    assert b"BY option of SORT denied" in world.line(reads_some, f"{name} a1 BY w*")
    assert b"GET option of SORT denied" in world.line(reads_some, f"{name} a1 GET a*")


def test_neither_monitors_nor_the_slow_log_see_a_password():
    world = World()
    admin, monitor = world.client(), world.client()
    world.engine.logs.slow.configure(0, 128)
    world.line(monitor, "MONITOR")
    for text in (
        "ACL SETUSER u on >secret +@all",
        "AUTH u secret",
        "HELLO 3 AUTH u secret",
        "AUTH default secret",
    ):
        monitor.reply.out.truncate(0)
        world.line(admin, text)
        assert b"secret" not in monitor.reply.out.getvalue()
    shown = [word for entry in world.engine.logs.slow.entries() for word in entry.argv]
    assert b"(redacted)" in shown
    assert not [word for word in shown if b"secret" in word]


# -- files ---------------------------------------------------------------------------------------------------


def test_users_of_the_configuration_are_there_at_the_start():
    world = World(users="user bob on nopass +get ~b*\nuser default on >pw +@all ~* &*").start()
    assert world.line(world.client(), "PING").startswith(b"-NOAUTH")
    assert world.line(world.client(b"bob"), "GET a").startswith(b"-NOPERM")
    assert b"user bob on nopass" in rewritten(world.config, b"")


@pytest.mark.parametrize("rules", ["+nosuch", "on +@nosuch"])
def test_a_user_with_an_unknown_command_ends_the_start(rules):
    with pytest.raises(UsersRefused, match="Error loading ACL rule"):
        World(users=f"user bob {rules}").start()


def test_a_server_has_users_in_its_configuration_or_in_a_file_but_not_both():
    with pytest.raises(UsersRefused, match="please define either an ACL file or"):
        World(users="user bob on", aclfile=b"users.acl").start()


def test_acl_load_applies_all_of_a_file_or_nothing():
    world = World(VALKEY_80, aclfile=b"users.acl")
    world.files.content[b"users.acl"] = b"user bob on nopass +@all\nuser eve on nopass +@all ~*\n"
    world.start()
    bob, eve, admin = world.client(b"bob"), world.client(b"eve"), world.client()
    world.files.content[b"users.acl"] = b"user bob on +nosuch\nuser eve off\n"
    assert world.line(admin, "ACL LOAD").startswith(
        b"-ERR users.acl:1: Error in applying operation '+nosuch'"
    )
    assert world.engine.acl.users[b"eve"].enabled
    world.files.content[b"users.acl"] = b"user bob on nopass +get\r\n"
    assert world.line(admin, "ACL LOAD") == b"+OK\r\n"
    assert eve.closed and not bob.closed and not admin.closed
    assert world.line(bob, "PING").startswith(b"-NOPERM")


def test_a_failed_acl_save_returns_an_error():
    world = World(aclfile=b"users.acl")
    world.files.content[b"users.acl"] = b"user bob on nopass +@all\n"
    world.start()
    admin = world.client()
    world.files.full = True
    assert world.line(admin, "ACL SAVE").startswith(b"-ERR There was an error trying to save the ACLs.")
    assert world.files.content[b"users.acl"] == b"user bob on nopass +@all\n"
    world.files.full = False
    assert world.line(admin, "ACL SAVE") == b"+OK\r\n"
    assert world.files.content[b"users.acl"].splitlines() == world.engine.acl.lines()


@pytest.mark.parametrize(
    "line",
    [
        "GEORADIUS own:places 1 1 9 km STORE own:a STORE secret",
        "GEORADIUS own:places 1 1 9 km STOREDIST own:a STOREDIST secret",
        "GEORADIUS own:places 1 1 9 km STORE store STORE secret",
        "GEORADIUSBYMEMBER own:places m 9 km STORE own:a COUNT 1 storedist secret",
        "XREADGROUP COUNT 1 GROUP g streams STREAMS secret >",
        "XREADGROUP COUNT 1 GROUP streams own:x STREAMS secret >",
        "XREADGROUP NOACK BLOCK 1 GROUP g STREAMS streams secret >",
    ],
)
def test_no_request_hides_a_key_from_the_key_patterns(line: str) -> None:
    engine = new_engine()
    admin, guest = EngineClient(engine), EngineClient(engine)
    admin.call("GEOADD", "own:places", "1", "1", "m")
    for key in ("secret", "own:stream"):
        for group in ("g", "streams"):
            admin.call("XGROUP", "CREATE", key, group, "0", "MKSTREAM")
        admin.call("XADD", key, "1-1", "f", "v")
    admin.call("ACL", "SETUSER", "guest", "on", "nopass", "+@all", "~own:*", "~store")
    guest.call("AUTH", "guest", "")
    assert guest.call(*line.split()).raw.startswith(b"-NOPERM")
    allowed = guest.call(*line.replace("secret", "own:stream").split())
    assert not allowed.is_error
    assert not allowed.is_null


def test_an_acl_file_may_separate_its_words_by_tabs():
    world = World(aclfile=b"users.acl")
    world.files.content[b"users.acl"] = b"user\tu\ton\t>pw ~a\t+get\n"
    client = world.start().client(b"u", b"pw")
    assert world.line(client, "GET a") == b"$-1\r\n" and world.line(client, "GET b").startswith(b"-NOPERM")


def test_a_declared_user_with_a_blank_in_its_name_stops_the_start():
    world = World()
    world.config.users.append((1, b'user "a b" on', [b"user", b"a b", b"on"]))
    with pytest.raises(UsersRefused, match="Spaces not allowed"):
        world.start()


@pytest.mark.parametrize("command", ["ACL LOAD", "ACL SAVE"])
def test_without_an_acl_file_no_user_is_lost_and_no_file_written(command):
    world = World(users="user u on nopass").start()
    assert b"not configured to use an ACL file" in world.line(world.client(), command)
    assert b"u" in world.engine.acl.users and not world.files.content


# -- taking rights away --------------------------------------------------------------------------------------

CURRENT = [REDIS_70, REDIS_72, VALKEY_91]
ANYTHING = "ACL SETUSER u on nopass ~* &* +@all"


@pytest.mark.parametrize("compat", CURRENT)
@pytest.mark.parametrize("rule", ["-set", "resetkeys", "resetchannels", "resetdbs"])
def test_a_right_that_is_lost_while_a_transaction_is_queued_is_refused_at_exec(compat, rule):
    world = World(compat)
    admin, listener = world.client(), world.client()
    world.line(admin, ANYTHING)
    world.line(listener, "SUBSCRIBE news")
    listener.reply.out.truncate(0)
    client = world.client(b"u")
    world.line(client, "MULTI")
    assert world.line(client, "PUBLISH news 1" if rule == "resetchannels" else "SET k 1") == b"+QUEUED\r\n"
    assert world.line(admin, f"ACL SETUSER u {rule}") == b"+OK\r\n"
    assert world.line(client, "EXEC").startswith(b"*1\r\n-NOPERM ACLs rules changed")
    assert world.line(admin, "DBSIZE") == b":0\r\n" and not listener.reply.out.getvalue()
    assert b"multi" in world.line(admin, "ACL LOG")


@pytest.mark.parametrize("compat", CURRENT)
@pytest.mark.parametrize(
    ("request_", "reason"), [("flushall", b"command"), ("del k", b"key"), ("publish news 1", b"channel")]
)
def test_a_denial_is_the_same_for_a_client_a_script_and_a_dry_run(compat, request_, reason):
    world = World(compat)
    admin = world.client()
    world.line(admin, "SET k 1")
    world.line(admin, "ACL SETUSER u on nopass ~own* &own* +@all -flushall")
    client = world.client(b"u")
    for reply in (
        world.line(client, request_),
        world.line(client, f"EVAL return(redis.call(unpack(ARGV))) 0 {request_}"),
    ):
        assert reply.startswith(b"-") and reason in reply
    assert b"no permissions" in world.line(admin, f"ACL DRYRUN u {request_}")
    assert world.line(admin, "GET k") == b"$1\r\n1\r\n"
    assert [entry.context for entry in world.engine.acl.log.entries] == [b"lua", b"toplevel"]


@pytest.mark.parametrize("rule", [b"<pw", b"!" + PW])
def test_one_password_is_removed_by_its_text_or_its_hash(rule):
    user = acl().changed(b"u", [b"on", b">pw", b"#" + PW, b">other", rule])
    assert user.accepts(b"other") and not user.accepts(b"pw")
    with pytest.raises(RuleRefused):
        acl().changed(b"u", [b">other", rule])


@pytest.mark.parametrize("digest", [PW[1:], PW + b"0", PW.upper(), b"g" + PW[1:]])
def test_a_hash_that_no_password_can_have_is_refused(digest):
    with pytest.raises(RuleRefused):
        acl().changed(b"u", [b"#" + digest])


@pytest.mark.parametrize(
    ("granted", "revoked"),
    [("+get ~k", "resetkeys"), ("(+get ~k)", "clearselectors"), ("+get ~k db=1 alldbs", "resetdbs")],
)
def test_a_reset_applies_to_clients_that_are_logged_in(granted, revoked):
    world = World()
    admin = world.client()
    world.line(admin, f"ACL SETUSER u on nopass {granted}")
    client = world.client(b"u")
    assert world.line(client, "GET k") == b"$-1\r\n"
    world.line(admin, f"ACL SETUSER u {revoked}")
    assert world.line(client, "GET k").startswith(b"-NOPERM")


@pytest.mark.parametrize("subscribe", ["SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE"])
@pytest.mark.parametrize(("channels", "stays"), [(b"&news", True), (b"&* -get", True), (b"&other", False)])
def test_acl_load_disconnects_a_subscriber_that_loses_its_channel(subscribe, channels, stays):
    world = World(VALKEY_91, aclfile=b"users.acl")
    world.files.content[b"users.acl"] = b"user u on nopass +@all &news"
    client = world.start().client(b"u")
    world.line(client, f"{subscribe} news")
    world.files.content[b"users.acl"] = b"user u on nopass +@all " + channels
    assert world.line(world.client(), "ACL LOAD") == b"+OK\r\n"
    assert (client in world.engine.clients.values()) == stays


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (None, "No such file"),
        (b"default on >secret", "should start with user"),
        (b"user", "should start with user"),
        (b"user a\0b on", "invalid characters"),
        (b"user default on >secret\nuser default on nopass", "Duplicate user"),
        (b"user default on >secret (+get", "Unmatched parenthesis"),
        (b"user default on secret secret", "Word 4 is not a rule"),
        (b"user default on\t>secret", "not tabs"),
    ],
)
def test_a_server_does_not_start_open_because_its_acl_file_is_invalid(content, reason):
    world = World(aclfile=b"users.acl")
    if content is not None:
        world.files.content[b"users.acl"] = content
    with pytest.raises(UsersRefused, match=reason) as refusal:
        world.start()
    assert "secret" not in str(refusal.value)


@pytest.mark.parametrize("rules", ["on >secret (+get", "on >secret %X~k"])
def test_a_server_does_not_start_open_because_a_user_directive_is_invalid(rules):
    with pytest.raises(FileError, match="Error in user declaration 'default'"):
        World(users=f"user default {rules}").start()


@pytest.mark.parametrize("outer", ["ACL DRYRUN default", "COMMAND GETKEYS", "COMMAND GETKEYSANDFLAGS"])
def test_the_slow_log_hides_the_password_in_a_request_that_is_an_argument(outer):
    world = World()
    client = world.client()
    world.line(client, "CONFIG SET slowlog-log-slower-than 0")
    world.line(client, f"{outer} MIGRATE host 1 k 0 1 AUTH secret")
    logged = world.line(client, "SLOWLOG GET")
    assert b"MIGRATE" in logged and b"secret" not in logged


# -- logins in a group ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("keys", "is_accepted"), [(b"new old", True), (b"new older", False), (b"", False), (PW, False)]
)
def test_a_member_logs_in_only_with_a_key_that_the_group_knows(keys, is_accepted):
    world = World()
    client = world.client()
    assert world.ask(client, b"AUTH", MEMBER_USER, keys).startswith(b"-WRONGPASS"), "outside a group"
    world.engine.acl.set_member_keys([hashlib.sha256(b"old").hexdigest().encode(), PW])
    assert (world.ask(client, b"AUTH", MEMBER_USER, keys) == b"+OK\r\n") == is_accepted
    assert (client.user.name == MEMBER_USER) == is_accepted
    assert world.line(client, "GET k").startswith(b"-NOPERM") == is_accepted


def test_an_unconfirmed_login_by_certificate_ends_when_the_user_is_turned_off():
    world = World(VALKEY_91)
    world.config.settings.tls_auth_clients_user = b"cn"
    world.line(world.client(), "ACL SETUSER u on")
    user, client = world.engine.acl.users[b"u"], world.client()
    user.generation = b"1"
    log_in_by_certificate(world.engine.acl, client, [b"u"])
    end_revoked_logins(world.engine)
    assert client.user is user and client in world.engine.clients.values()
    user.apply(b"off")
    end_revoked_logins(world.engine)
    assert client not in world.engine.clients.values()


def test_an_idle_connection_must_log_in_once_the_member_learns_of_a_password():
    world = World()
    world.engine.acl.default.generation = b"1"
    idle = world.client()
    world.engine.acl.set_default_password(b"pw")
    end_revoked_logins(world.engine)
    assert world.line(idle, "GET k").startswith(b"-NOAUTH")
    assert world.line(idle, "AUTH pw") == b"+OK\r\n"


def test_a_relayed_client_of_a_deleted_user_stays_connected_without_a_login():
    world = World(users="user u on nopass ~* +@all").start()
    admin, client = world.client(), world.client(b"u")
    world.engine.acl.set_default_password(b"pw")
    world.engine.waits.hold(client, RELAYED, None, [])
    assert world.line(admin, "AUTH pw") == b"+OK\r\n" and world.line(admin, "ACL DELUSER u") == b":1\r\n"
    assert client in world.engine.clients.values() and world.line(client, "GET k").startswith(b"-NOAUTH")


def test_a_rule_for_an_unknown_subcommand_allows_nothing():
    world = World().start()
    admin = world.client()
    assert b"Unknown command" in world.line(admin, "ACL SETUSER bob on nopass +config|nosuch")
    assert b"bob" not in world.engine.acl.users


@pytest.mark.parametrize(("rules", "is_allowed"), [("~* +@all", True), ("~list +@all", False)])
def test_sort_reads_other_keys_only_for_a_user_who_may_read_all(rules, is_allowed):
    world = World(users=f"user bob on nopass &* {rules}").start()
    admin = world.client()
    world.line(admin, "RPUSH list 1")
    world.line(admin, "SET secret:1 hidden")
    assert (b"hidden" in world.line(world.client(b"bob"), "SORT list GET secret:*")) == is_allowed


@pytest.mark.parametrize("compat", VERSIONS)
def test_hello_logs_in_only_with_the_right_password(compat):
    world = World(compat, users="user default off\nuser bob on >pw +@all").start()
    client = world.client()
    assert world.line(client, "HELLO 3 AUTH bob wrong").startswith(b"-WRONGPASS")
    assert world.line(client, "ACL WHOAMI").startswith(b"-NOAUTH")
    assert world.line(client, "HELLO 3 AUTH bob pw").startswith(b"%")
    assert world.line(client, "ACL WHOAMI") == b"$3\r\nbob\r\n"


def test_a_user_with_only_the_read_only_script_commands_deletes_nothing():
    world = World(users="user bob on nopass ~* +eval_ro +fcall_ro +del").start()
    admin, bob = world.client(), world.client(b"bob")
    world.line(admin, "SET k v")
    body = b"return redis.call('DEL', 'k')"
    library = b"#!lua name=lib\nredis.register_function('f', function() " + body + b" end)"
    assert world.ask(admin, b"FUNCTION", b"LOAD", library) == b"$3\r\nlib\r\n"
    assert b"*_ro command" in world.line(bob, "FCALL_RO f 0")
    assert b"*_ro command" in world.ask(bob, b"EVAL_RO", b"#!lua\n" + body, b"0")
    assert b"not allowed from read-only" in world.ask(bob, b"EVAL_RO", body, b"0")
    assert world.line(admin, "EXISTS k") == b":1\r\n"


@pytest.mark.parametrize("rules", ["allkeys", "(+@all ~* &*)"])
def test_sort_by_follows_a_connected_users_right_to_every_key(rules: str) -> None:
    admin = EngineClient(new_engine())
    sorter = EngineClient(admin.engine)
    admin.call("RPUSH", "list", "a", "b")
    admin.call("MSET", "weight:a", 2, "weight:b", 1)
    admin.call("ACL", "SETUSER", "sorter", "on", ">pw", "+@all", "&*", "~list")
    sorter.call("AUTH", "sorter", "pw")
    assert b"BY option of SORT denied" in sorter.answer("SORT", "list", "BY", "weight:*")
    admin.call("ACL", "SETUSER", "sorter", rules)
    assert sorter.answer("SORT", "list", "BY", "weight:*") == [b"b", b"a"]
    admin.call("ACL", "SETUSER", "sorter", "clearselectors", "resetkeys", "~list")
    assert b"BY option of SORT denied" in sorter.answer("SORT", "list", "BY", "weight:*")
