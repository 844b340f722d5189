"""Random sessions get the same replies from any member of a group as from one standalone server.

Each client is a generator. Where it yields, other clients run, an administrator changes users, settings or scripts, the
primary hands over, or a member stops or starts. The standalone server is never disturbed. Only these may differ:

- Connections to a stopped member close. After a crash any may, and scripts that only EVAL has cached may be gone.
- At a change of primary, tracking clients lose their whole cache, and FT.CURSOR and EXEC after WATCH may fail.
- A scan may return an element twice. Identifiers and cursors have other values.
"""

import contextlib
import hashlib
import itertools
import random

import pytest

import gossamer
from support.cases import seeds
from support.systems.group_beside_server import Connection, MembersAsProcesses, MembersInKit, Session
from support.wire import parse_info

RARE_CASES = (
    7,
    12,
    14,
)  # seeds: a restart after ACL LOAD; a password removed and set again; ACL LOAD beside a client
USERS = ("alice", "bob")
PASSWORDS = ("one", "two", "three")
RULES = (
    "on >one ~* &* +@all", "on >two ~a:* +@all", "resetpass >three", ">two", "<one", "nopass", "off", "on", "reset",
    "-@write", "+@write", "-@scripting", "resetkeys %R~a:* ~b:*", "(+set ~b:*)", "clearselectors", "+get +nonsense",
)  # fmt: skip
SETTINGS = {
    "maxmemory": ("0", "100gb", "200gb", "much"),
    "maxmemory-policy": ("noeviction", "volatile-lru", "volatile-ttl"),
    "maxmemory-samples": ("5", "7"),
    "notify-keyspace-events": ("", "KA", "K$", "Kg"),
    "timeout": ("0", "36000"),
    "hash-max-listpack-entries": ("1", "128"),
    "set-max-intset-entries": ("1", "512"),
    "zset-max-listpack-entries": ("1", "128"),
}
LOADED = [f"return redis.call('INCRBY', KEYS[1], {number})" for number in range(3)]
EVALUATED = [f"return {number}" for number in range(3)]
HASHES = [hashlib.sha1(script.encode()).hexdigest() for script in LOADED + EVALUATED]
ELEMENTS = [b"element:%d" % number for number in range(200)]


# -- clients ----------------------------------------------------------------------------------------------


def application(run, session):
    """Any commands as any user, also within MULTI."""
    choice = run.random.choice
    session.call("AUTH", choice(USERS), choice(PASSWORDS))
    for number in range(40):
        key = choice("ab")
        commands = (
            ("SET", f"{key}:number", number), ("INCR", f"{key}:number"), ("GET", f"{key}:number"),
            ("RPUSH", f"{key}:list", number), ("LPOP", f"{key}:list"), ("SELECT", choice((0, 1))),
            ("EVAL", choice(EVALUATED), 0), ("EVALSHA", choice(HASHES), 1, f"{key}:number"),
            ("MULTI",), ("EXEC",), ("EXEC",), ("CLIENT", "SETNAME", f"name-{number}"), ("CLIENT", "GETNAME"),
            ("AUTH", choice(USERS), choice(PASSWORDS)), ("AUTH", "default", run.password), ("ACL", "WHOAMI"),
            ("CONFIG", "GET", choice([*SETTINGS])), choice((("PING",), ("RESET",))),
        )  # fmt: skip
        if session.call(*choice(commands)) is None:
            return  # its user was deleted
        if number % 4 == 0:
            yield


def idle_after_login(run, session):
    """Its first data command comes when its password may have changed."""
    session.call("AUTH", run.random.choice(USERS), run.random.choice(PASSWORDS))
    for _ in range(3):
        yield
    session.call("INCR", "a:number")
    session.call("ACL", "WHOAMI")


def script_user(run, session):
    session.call("EVAL", run.random.choice(EVALUATED), 0)
    session.call("MULTI")
    for sha in HASHES:
        session.call("EVALSHA", sha, 1, "a:number")
    yield
    session.call("EXEC")


def administrator(run, session):
    """Unlike a new connection, this one is already forwarded."""
    session.call("GET", "a:number")
    for _ in range(2):
        yield
        run.administer(session)


def identified(run, session):
    def in_hello():
        fields = session.call_each("HELLO")[0].plain()
        return fields[fields.index(b"id") + 1]

    first = in_hello()
    for _ in range(3):
        yield
        assert session.call_each("CLIENT", "ID")[0].plain() == in_hello() == first
        session.call("GET", "a:number")
        with run.visit() as other:
            assert other.call_each("CLIENT", "ID")[0].plain() != first


def scanner(run, session):
    scans = [("SCAN",), ("HSCAN", "hash"), ("SSCAN", "set"), ("ZSCAN", "zset")]
    cursors, seen = dict.fromkeys(scans, b"0"), {scan: set() for scan in scans}
    for count in itertools.count(50, 50):
        for scan in list(cursors):
            reply = session.group.call(*scan, cursors[scan], "MATCH", "element:*", "COUNT", count)
            assert reply is not None and not reply.is_error, (scan, reply)
            cursors[scan], page = reply.plain()
            seen[scan].update(page[:: 2 if scan[0] in ("HSCAN", "ZSCAN") else 1])
            if cursors[scan] == b"0":
                assert seen[scan] == set(ELEMENTS), scan
                del cursors[scan]
        if not cursors:
            return
        yield


def stream_reader(run, session):
    """The entry may be added during a handover, before the reader has reached the new primary."""
    run.call("XADD", session.name, "1-0", "field", "earlier")
    run.block(session, "XREAD", "BLOCK", 0, "STREAMS", session.name, "$")
    yield
    with contextlib.ExitStack() as during:
        if len(run.running) == 3 and session.member != run.primary:
            during.enter_context(run.handover_without(session.member))
        run.call("XADD", session.name, "2-0", "field", "later")
    assert b"later" in session.read().raw


def list_reader(run, session):
    run.block(session, "BLPOP", session.name, 0)
    yield
    run.call("RPUSH", session.name, "first", "second")
    assert b"first" in session.read().raw
    session.call("LRANGE", session.name, 0, -1)


def watcher(run, session):
    term = run.term
    session.call("WATCH", "a:number")
    session.call("MULTI")
    session.call("INCR", "b:number")
    yield
    if run.term == term:
        session.call("EXEC")
    elif not (got := session.group.call("EXEC")).is_null:  # its member leads again, and has kept watching
        assert got == session.single.call("EXEC")


def listen(run, session, is_tracking=False):
    while True:
        session.call("GET", session.name)
        run.call("SET", session.name, "value")
        run.call("PUBLISH", session.name, "message")
        session.call("PING")  # also compares the pushes before its reply
        term = run.term
        yield
        for _ in range(run.term - term if is_tracking else 0):
            assert session.group.read().plain() == [b"invalidate", None]


def subscriber(run, session):
    session.call_each("HELLO", 3)
    session.send("PSUBSCRIBE", f"*{session.name}")
    yield from listen(run, session)


def tracker(run, session):
    session.call_each("HELLO", 3)
    session.call("CLIENT", "TRACKING", "ON")
    yield from listen(run, session, is_tracking=True)


def search_cursor(run, session):
    def open_cursor(on, order):
        query = f"FT.AGGREGATE index * SORTBY 2 @n {order} WITHCURSOR COUNT 1"
        got, wanted = (reply.plain() for reply in on.call_each(*query.split()))
        assert got[0] == wanted[0]
        return got[1], wanted[1]

    term = run.term
    in_group, in_single = open_cursor(session, "ASC")
    yield
    with run.visit() as other:
        open_cursor(other, "DESC")  # a new primary must not give it the same number
    got = session.group.call("FT.CURSOR", "READ", "index", in_group)
    if run.term == term or not got.is_error:
        assert got.plain()[0] == session.single.call("FT.CURSOR", "READ", "index", in_single).plain()[0]


CLIENTS = (
    application, application, idle_after_login, script_user, administrator, identified, scanner, stream_reader,
    list_reader, watcher, subscriber, tracker, search_cursor,
)  # fmt: skip


# -- administration ---------------------------------------------------------------------------------------


def set_user(run, session):
    session.call("ACL", "SETUSER", run.random.choice(USERS), *run.random.choice(RULES).split())


def delete_user(run, session):
    user = run.random.choice(USERS)
    session.call("ACL", "DELUSER", user)
    if run.random.random() < 0.7:
        session.call("ACL", "SETUSER", user, *RULES[0].split())


def load_users(run, session):
    if run.acl_file is not None:
        write_users(run.acl_file, run.password, {run.random.choice(USERS): run.random.choice(RULES[:2])})
    session.call("ACL", "LOAD")


def set_password(run, session):
    password = run.random.choice(("", *PASSWORDS))
    session.call("CONFIG", "SET", "requirepass", password)
    run.password = password


def set_directives(run, session):
    names = run.random.sample([*SETTINGS], run.random.randint(1, 3))
    session.call(
        "CONFIG", "SET", *(word for name in names for word in (name, run.random.choice(SETTINGS[name])))
    )


def exhaust_memory(run, session):
    session.call("CONFIG", "SET", "maxmemory", 1)
    assert run.call("SET", "a:number", 0).raw.startswith(b"-OOM")
    session.call("CONFIG", "SET", "maxmemory", 0)


def load_script(run, session):
    session.call("SCRIPT", "LOAD", run.random.choice(LOADED))


def flush_scripts(run, session):
    session.call("SCRIPT", "FLUSH")


def in_transaction(run, session):
    session.call("MULTI")
    session.call("INCR", "a:number")
    for change in run.random.sample((set_user, set_directives, load_script), 2):
        change(run, session)
    session.call("EXEC")


CHANGES = (
    set_user, set_user, set_user, delete_user, load_users, set_password, set_password, set_directives,
    set_directives, exhaust_memory, load_script, load_script, flush_scripts, in_transaction,
)  # fmt: skip


def write_users(path, password, users):
    users = {"default": f"on {f'>{password}' if password else 'nopass'} ~* &* +@all", **users}
    path.write_text("".join(f"user {name} {rules}\n" for name, rules in users.items()))


# -- the schedule -----------------------------------------------------------------------------------------


class Run:
    def __init__(self, seed, members, single, password, acl_file):
        self.random = random.Random(seed)
        self.members, self.single = members, single
        self.password, self.acl_file = password, acl_file
        self.running = [0, 1, 2]
        self.primary = None
        self.term = 0  # counts the changes of primary
        self.numbers = itertools.count()
        self.clients = {}  # by session: the index in CLIENTS, and the generator

    def connect(self, name, member=None):
        member = self.random.choice(self.running) if member is None else member
        name = f"{name}-{next(self.numbers)}"
        return Session(name, member, self.members.connect(member), self.single.connect())

    def log_in(self, name, member=None):
        session = self.connect(name, member)
        if self.password:
            assert not session.call("AUTH", self.password).is_error
        return session

    def visit(self, member=None):
        return contextlib.closing(self.log_in("visit", member))

    def call(self, *argv):
        with self.visit() as session:
            return session.call(*argv)

    def ask(self, member, *argv):
        """A command for the group alone."""
        with contextlib.closing(self.members.connect(member)) as sock:
            connection = Connection(sock)
            connection.call("AUTH", "default", self.password)
            return connection.call(*argv)

    def block(self, session, *argv):
        name = f"blocked-{next(self.numbers)}"
        session.call("CLIENT", "SETNAME", name)
        session.send(*argv)

        def is_blocked():
            lines = self.ask(self.primary, "CLIENT", "LIST").plain().decode().splitlines()
            return any(f" name={name} " in line and " flags=b " in line for line in lines)

        self.members.wait(is_blocked, "a blocked client")

    def settle(self, former=None):
        """Wait until the running members are ready, under a primary other than `former`."""

        def is_settled():
            if any(repr(self.ask(member, "PING")) != r"+PONG\r\n" for member in self.running):
                return False
            infos = {each: parse_info(self.ask(each, "INFO", "replication").plain()) for each in self.running}
            leaders = [member for member, info in infos.items() if info["group_state"] == "leading"]
            if leaders in ([], [former]) or len({info["group_primary"] for info in infos.values()}) > 1:
                return False
            self.term += leaders[0] != self.primary
            self.primary = leaders[0]
            return infos[self.primary]["quorum_members_online"] == str(len(self.running))

        self.members.wait(is_settled, "ready members")
        print(f"-- member {self.primary} leads {self.running}")

    def compare_members(self):
        """What a new connection to each member sees, before it is forwarded and after."""
        choice = self.random.choice
        for member in self.random.sample(self.running, len(self.running)):
            with self.visit(member) as session:
                session.call("ACL", "LIST")
                session.call("ACL", "DRYRUN", choice(USERS), "SET", "b:number", 1)
                replies = session.call_each("CONFIG", "GET", "requirepass", *SETTINGS)
                got, wanted = (dict(zip(r.plain()[::2], r.plain()[1::2], strict=True)) for r in replies)
                assert got == wanted
                session.call("SCRIPT", "EXISTS", *HASHES)
            with contextlib.closing(self.connect("stranger", member)) as session:
                session.call("AUTH", choice(("default", *USERS)), choice(PASSWORDS))
                session.call("GET", "b:number")
        with self.visit() as session:
            session.call(choice(("HSET", "SADD", "ZADD")), "small", 1, 2, 3, 4)
            session.call("OBJECT", "ENCODING", "small")
            session.call("DEL", "small")

    def administer(self, session=None):
        with self.visit() if session is None else contextlib.nullcontext(session) as chosen:
            self.random.choice(CHANGES)(self, chosen)
        self.compare_members()

    def begin_handover(self, *arguments):
        print("-- FAILOVER", *arguments)
        assert self.ask(self.random.choice(self.running), "FAILOVER", *arguments).raw == b"+OK\r\n"

    def hand_over(self):
        self.begin_handover()
        if self.random.random() < 0.5:
            self.administer()
        self.settle(former=self.primary)

    @contextlib.contextmanager
    def handover_without(self, slow):
        """A follower is frozen, so that its clients reach the new primary last."""
        self.members.pause(slow)
        self.running.remove(slow)
        (target,) = set(self.running) - {self.primary}
        self.begin_handover("TO", "127.0.0.1", self.members.nodes[target].port)
        yield
        self.members.nodes[slow].resume()
        self.running.append(slow)
        self.settle(former=self.primary)

    def stop_or_start(self):
        if len(self.running) == 3:
            member = self.random.choice(self.running)
            print(f"-- member {member} stops")
            assert self.ask(member, "SHUTDOWN") is None
            self.members.await_exit(member)
            self.running.remove(member)
            self.end_clients([session for session in self.clients if session.member == member])
        else:
            (member,) = {0, 1, 2} - set(self.running)
            if self.acl_file is None and self.random.random() < 0.3:
                print(f"-- member {member} starts empty")
                self.members.start_empty(member, self.password)
            else:
                print(f"-- member {member} starts")
                self.members.start(member)
            self.running.append(member)
        self.settle()

    def crash(self):
        victims = self.random.choice(([self.primary], self.running))
        print(f"-- members {victims} crash")
        for member in victims:
            self.members.kill(member)
        self.end_clients(list(self.clients))
        for member in victims:
            self.members.start(member)
        self.settle()
        for script in EVALUATED:
            self.call("EVAL", script, 0)

    def end_clients(self, sessions):
        for session in sessions:
            session.close()
            del self.clients[session]

    def step_clients(self):
        """Each client takes a step. Those that have ended begin again."""
        for session in self.random.sample([*self.clients], len(self.clients)):
            if next(self.clients[session][1], "ended"):
                self.end_clients([session])
        for index in sorted(set(range(len(CLIENTS))) - {index for index, _ in self.clients.values()}):
            session = self.log_in(CLIENTS[index].__name__)
            if self.random.random() < 0.5:
                session.call_each("HELLO", 3)
            self.clients[session] = index, CLIENTS[index](self, session)
            next(self.clients[session][1])

    def fill(self):
        pairs = [word for element in ELEMENTS for word in (element, 1)]
        self.call("MSET", *pairs)
        self.call("HSET", "hash", *pairs)
        self.call("SADD", "set", *ELEMENTS)
        self.call("ZADD", "zset", *reversed(pairs))
        self.call("FT.CREATE", "index", "PREFIX", 1, "document:", "SCHEMA", "n", "NUMERIC", "SORTABLE")
        for number in range(4):
            self.call("HSET", f"document:{number}", "n", number)
        for user in USERS:
            self.call("ACL", "SETUSER", user, *RULES[0].split())

    def play(self, events):
        self.settle()
        self.fill()
        self.step_clients()
        for event in self.random.sample(events, len(events)):
            self.administer()
            event(self)
            self.compare_members()
            self.step_clients()


def compare(seed, directory, start_members, events):
    password = PASSWORDS[0] if seed % 2 else ""
    directives = {"compat": "redis:7.2", "requirepass": password}
    acl_file = directory / "users.acl" if seed % 4 >= 2 else None  # one file for all, as from a ConfigMap
    if acl_file is not None:
        write_users(acl_file, password, {})
        directives["aclfile"] = str(acl_file)
    with gossamer.Server(**directives) as single, contextlib.closing(start_members(directives)) as members:
        run = Run(seed, members, single, password, acl_file)
        try:
            run.play(events)
        except Exception as error:
            error.add_note(members.logs())
            raise
        finally:
            run.end_clients(list(run.clients))


@pytest.mark.sample(1)
@pytest.mark.slow
@pytest.mark.parametrize("seed", sorted({*seeds(4, 40), *RARE_CASES}))
def test_a_group_replies_as_one_server(seed, tmp_path):
    events = [Run.hand_over] * 3 + [Run.stop_or_start] * 6 + [Run.administer] * 2 + [Run.crash]
    compare(seed, tmp_path, lambda directives: MembersInKit(seed, directives), events)


@pytest.mark.processes
@pytest.mark.parametrize("seed", [seed + 1 for seed in seeds(1, 3)])
def test_processes_with_different_hash_seeds_reply_as_one_server(seed, tmp_path, monkeypatch):
    monkeypatch.delenv("PYTHONHASHSEED", raising=False)
    compare(seed, tmp_path, MembersAsProcesses, [Run.hand_over] * 3 + [Run.stop_or_start] * 2)
