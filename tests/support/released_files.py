"""Has a release write the files and messages that later releases must still read.

PYTHONPATH=RELEASE/src:tests python -m support.released_files tests/data/released/VERSION

It uses fixed ports, which the files contain, so run it in a network namespace of its own.
"""

import contextlib
import gzip
import json
import re
import shutil
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

import gossamer
from gossamer.modules.shards.encoding import encode
from gossamer.replication.group.confirmation import process_of
from gossamer.replication.group.heartbeat import decode_heartbeat
from gossamer.replication.group.identity import read_identity
from gossamer.replication.quorum.messages import Words, decode_membership, decode_report, decode_status
from gossamer.testing.server import Node
from support.released_clusters import write_clusters, write_interrupted_failover
from support.samples.records import order, order_fields
from support.servers import ServerProcess, wait_until

GROUP_PORTS = (3901, 3902, 3903)
SOURCE_PORT, TARGET_PORT = 3911, 3912
LATER_MS = 4_000_000_000_000
SCRIPT = "return 'shared'"
BROADCAST = b"x" * 100_000
MARKER = b"gossamer:restore:unfinished"
DECODERS = {
    "Heartbeat": decode_heartbeat,
    "Identity": lambda text: read_identity(Words(text)),
    "Membership": decode_membership,
    "Report": decode_report,
    "Status": decode_status,
}
ON_THE_WIRE = {
    "Report": rb"\nREPORT\r\n\$\d+\r\n(.*)\r",
    "Status": rb"\+STATUS (.*)\r",
    "Heartbeat": rb"\+HEARTBEAT (.*)\r",
    "Identity": rb"group-identity\r\n\$\d+\r\n(.*) \w+\r",
}
APPLICATION = "app on nopass ~* resetchannels -@all +get +set"


def run(server, *lines):
    return [server.execute(*(each.split() if isinstance(each, str) else each)) for each in lines][-1]


def group_at_recorded_ports(**options):
    group = gossamer.Group(seed=1, real_time=False, **options)
    group.options["group_members"] = ",".join(f"127.0.0.1:{port}" for port in GROUP_PORTS)
    group.nodes = [Node(group.runtime, port, **group.options) for port in GROUP_PORTS]
    return group


def tap(links, join, ours, listener):
    join(ours, listener)
    link = {"requests": bytearray(), "replies": bytearray()}
    links.append(link)

    def passing(name, deliver):
        return lambda data: (link[name].extend(data), deliver(data))

    ours.peer.on_bytes = passing("requests", ours.peer.on_bytes)
    ours.on_bytes = passing("replies", ours.on_bytes)


def frames_of(links, purpose):
    """The bytes that followed the handshake, on each link that was accepted."""
    return [
        {"requests": bytes(requests), "replies": bytes(link["replies"]).rpartition(b"+OK\r\n" * 3)[2]}
        for link in links
        if (requests := link["requests"].partition(b"\r\n%b\r\n" % purpose)[2])
    ]


def as_json(value):
    if isinstance(value, bytes):
        return value.decode()
    attributes = {name: getattr(value, name) for name in dir(value) if not name.startswith("_")}
    return {name: each for name, each in attributes.items() if not callable(each)}


def write_messages(path, traffic):
    """The first and the last message of each kind, with what the release read from them."""
    with path.open("w") as file:
        for kind, pattern in ON_THE_WIRE.items():
            texts = re.findall(pattern, traffic)
            for text in dict.fromkeys([texts[0], texts[-1]]):
                print(
                    json.dumps({"kind": kind, "text": text, "fields": DECODERS[kind](text)}, default=as_json),
                    file=file,
                )


def proof_in(traffic):
    """A member's heartbeat, and the identity and secret with which it began a link."""
    proof = re.findall(rb"group-identity\r\n\$\d+\r\n(.*)\r", traffic)[-1]
    return [re.findall(rb"\+HEARTBEAT (%b .*)\r" % process_of(proof.split()[-1]), traffic)[-1], proof]


def write_group(directory):
    """The directories of a crashed group, and what its members sent each other after they had started again."""
    group, links = group_at_recorded_ports(requirepass="first"), []
    network = group.runtime.network
    network.join = partial(tap, links, network.join)
    with group:
        run(
            group.primary,
            "SET greeting hello",
            "SADD online ada",
            f"SPEXPIREAT online {LATER_MS} MEMBERS 1 ada",
        )
        run(group.primary, "ACL SETUSER app on >pw ~* +@all", "ACL SETUSER gone on >pw", "BGREWRITEAOF")
        group.clock.shift(1)
        run(
            group.primary,
            "ACL DELUSER gone",
            "CONFIG SET maxmemory 1gb",
            ["SCRIPT", "LOAD", SCRIPT],
            "FAILOVER",
        )
        group.clock.shift(1)
        group.wait_until_ok()
        run(group.primary, "RPUSH list a b", "ACL SETUSER default >second <first")
        for node, name in zip(group.nodes, "abc", strict=True):
            node.kill()
            shutil.copytree(node.directory, directory / name, ignore=shutil.ignore_patterns("*.log"))
        founding, links[:] = frames_of(links, b"STATE"), []
        group.nodes[0].options.directives["timeout"] = 500
        for node in group.nodes:
            node.restart()
        group.wait_until_ok()
        group.clock.shift(1)
        group.primary.client(password="second").acl_setuser("later", enabled=True, passwords="+pw")
        client = group.replicas[0].client(
            username="app", password="pw", client_name="shop", protocol=3, db=2, single_connection_client=True
        )
        for line in "MULTI", "INCR n", "INCR n", "EXEC", "GET missing", "ACL WHOAMI", "CLIENT GETNAME":
            client.execute_command(*line.split())
        group.primary.client(password="second").execute_command("FAILOVER")
        group.clock.shift(1)
        (forwarding,) = [each for each in frames_of(links, b"FORWARD") if b"GETNAME" in each["requests"]]
        recorded = {"founding": founding, "restarted": frames_of(links, b"STATE"), "forwarding": forwarding}
        traffic = b"".join(each for link in links for each in link.values())
    recorded["proof"] = proof_in(traffic)
    recorded["broadcast"] = record_broadcast()
    recorded["subscriber"] = record_subscriber()
    write_messages(directory / "messages.jsonl", traffic)
    (directory / "links.gz").write_bytes(gzip.compress(encode(recorded), mtime=0))


def record_broadcast():
    """What the primary sends to a follower whose two subscribers get the same message."""
    group, links = group_at_recorded_ports(), []
    network = group.runtime.network
    network.join = partial(tap, links, network.join)
    with group:
        subscribers = [group.replicas[0].client(protocol=2).pubsub() for _ in range(2)]
        for subscriber in subscribers:
            subscriber.subscribe("news")
            assert subscriber.get_message(timeout=60)
        run(group.primary, ["PUBLISH", "news", BROADCAST])
        assert [each.get_message(timeout=60)["data"] for each in subscribers] == [BROADCAST] * 2
        group.clock.shift(1)
        (link,) = [each for each in frames_of(links, b"FORWARD") if BROADCAST in each["replies"]]
    return link


def record_subscriber():
    """The link of a follower's client that subscribes and tracks keys, until a handover has returned its session."""
    group, links = group_at_recorded_ports(), []
    network = group.runtime.network
    network.join = partial(tap, links, network.join)
    with group:
        connection = group.replicas[0].client(protocol=3, single_connection_client=True).connection
        for line in (
            "CLIENT TRACKING ON BCAST PREFIX a NOLOOP",
            "SUBSCRIBE b",
            "PSUBSCRIBE c*",
            "SSUBSCRIBE d",
        ):
            connection.send_command(*line.split())
            connection.read_response(push_request=True)
        run(group.primary, "FAILOVER")
        group.clock.shift(1)
        (link,) = [each for each in frames_of(links, b"FORWARD") if b"SSUBSCRIBE" in each["requests"]]
    return link


def write_expiring_members(directory):
    for name, preamble in ("aof-with-preamble", "yes"), ("aof-of-commands", "no"):
        (directory / name).mkdir(parents=True)
        with gossamer.Server(dir=directory / name, appendonly="yes", aof_use_rdb_preamble=preamble) as server:
            run(server, "SADD words lasting", f"SADDEX words PXAT {LATER_MS} MEMBERS 2 ada persisted")
            run(server, "SADD numbers 1 2", f"SPEXPIREAT numbers {LATER_MS + 1} MEMBERS 1 2", "BGREWRITEAOF")
            server.clock.shift(1)
            run(
                server,
                f"SADDEX words PXAT {LATER_MS + 2} MEMBERS 1 grace",
                "SPERSIST words MEMBERS 1 persisted",
            )
            run(server, f"PEXPIREAT numbers {LATER_MS + 3}", "SAVE")
        (directory / "rdb").mkdir(exist_ok=True)
        (directory / name / "dump.rdb").replace(directory / "rdb" / "dump.rdb")


def tool(*words):
    return [sys.executable, "-m", "gossamer", *map(str, words)]


def write_saved_removal(directory):
    with gossamer.Server(port=TARGET_PORT) as server, tempfile.TemporaryDirectory() as scratch:
        run(server, "SET kept 1")
        source, target = Path(scratch, "source.rdb"), f"127.0.0.1:{server.port}"
        subprocess.run(tool("restore", target, source), check=True)
        run(server, f"SET text a PXAT {LATER_MS}", "HSET hash f v", "RPUSH list a b", "XADD stream 1-1 f v")
        run(server, "SADD set ada", *[f"SET key:{n} {n}" for n in range(10)])
        subprocess.run(tool("restore", source, target, "--exact", "--save-removed", directory), check=True)


def write_overwritten_values(directory):
    with gossamer.Server(port=TARGET_PORT) as server, tempfile.TemporaryDirectory() as scratch:
        run(server, "MSET text restored hash restored list restored")
        server.client(db=3).set("text", "restored")
        source, target = Path(scratch, "source.rdb"), f"127.0.0.1:{server.port}"
        subprocess.run(tool("restore", target, source), check=True)
        run(server, "FLUSHDB", f"SET text a PXAT {LATER_MS}", "HSET hash f v", "RPUSH list a b", "SET kept 1")
        server.client(db=3).set("text", "b")
        subprocess.run(tool("restore", source, target, "--replace", "--save-removed", directory), check=True)


def write_encrypted_stores(directory):
    """Two stores of two backups each. The list `backups` has one element in the first, and two in the second."""
    directory.mkdir()
    for name in "ab":
        (directory / f"{name}.hex").write_text(name * 64 + "\n")
    for store, keys in ("one-key", "aa"), ("two-keys", "ab"):
        with gossamer.Server(port=SOURCE_PORT, repl_diskless_sync_delay=0) as server:
            run(server, "FT.CREATE index SCHEMA f TAG", "HSET hash f v")
            for number, key in enumerate(keys):
                run(server, f"RPUSH backups {number}")
                words = tool("backup", f"127.0.0.1:{server.port}", directory / store)
                if key != keys[0]:
                    words.append("--new-key")
                subprocess.run([*words, "--key-file", directory / f"{key}.hex"], check=True)


def write_weighted_snapshot(directory):
    """Under a weighted policy, each key has both an idle time and a frequency."""
    directory.mkdir()
    with gossamer.Server(dir=directory, maxmemory_policy="allkeys-weighted") as server:
        run(server, "MSET cold 1 hot 2")
        for _ in range(10):
            server.clock.shift(60)
            run(server, "GET hot")
        run(server, "SAVE")


def write_compressed_values(directory):
    """The snapshot and the AOF of a server that keeps its values and the nodes of its lists compressed in memory."""
    directory.mkdir()
    options = {"value_compression": "yes", "list_compress_depth": 1, "list_max_listpack_size": 4}
    with gossamer.Server(dir=directory, appendonly="yes", **options) as server:
        run(server, ["SET", "text", order(0)], ["RPUSH", "list", *map(order, range(12))])
        server.client().hset("hash", mapping=order_fields(0))
        server.clock.shift(5)
        assert server.client().info()["compressed_keys"]
        run(server, "BGREWRITEAOF")
        server.clock.shift(1)
        run(server, ["RPUSH", "list", order(12)], "SAVE")


def write_interrupted_copy(directory):
    """The snapshots of both sides after a copy of database 0 was killed."""
    with contextlib.ExitStack() as stack:
        servers = []
        for name, port in ("source", SOURCE_PORT), ("target", TARGET_PORT):
            (directory / name).mkdir(parents=True)
            options = {"dir": directory / name, "port": port, "repl_diskless_sync_delay": 0}
            servers.append(stack.enter_context(gossamer.Server(**options)))
        source, target = servers
        run(source, "MSET kept 1 dropped 2", "FT.CREATE dropped SCHEMA t TAG")
        run(target, "FT.CREATE own SCHEMA t TAG")
        target.client(db=3).set("own", 1)
        words = tool("restore", f"127.0.0.1:{source.port}", f"127.0.0.1:{target.port}", "--follow", "--db", 0)
        with subprocess.Popen(words, stdout=subprocess.PIPE) as copy:
            assert any(b"follows" in line for line in copy.stdout)
            first = run(target, ["GET", MARKER])
            while run(target, ["GET", MARKER]) == first:  # until the marker has the copied offset
                pass
            copy.kill()
        for server in servers:
            run(server, "SAVE")


def write_clone(member, directory, *options):
    shutil.copytree(member, directory)
    subprocess.run(tool("quorum", "clone", directory, "--yes", *options), check=True)


def site(kind, directory, port=None):
    arguments = ["--repl-diskless-sync-delay", "0", "--aclfile", str(directory / "users.acl")]
    return ServerProcess(kind, arguments, port, directory)


def write_standby(directory, kind):
    """Both sites after `standby run` was stopped. Gossamer protects itself, and Redis is protected by its users."""
    for name in "active", "standby":
        (directory / name).mkdir(parents=True)
        (directory / name / "users.acl").write_text(f"user {APPLICATION}\n")
    with (
        site(kind, directory / "active", SOURCE_PORT) as active,
        site(kind, directory / "standby", TARGET_PORT) as standby,
    ):
        first, second = (f"127.0.0.1:{each.port}" for each in (active, standby))
        active.call("RPUSH", "list", "a")
        with subprocess.Popen(tool("standby", "run", first, second)) as copy:
            wait_until(lambda: subprocess.call(tool("standby", "status", second)) == 0)
            active.call("RPUSH", "list", "b")
            wait_until(lambda: standby.value("LLEN", "list") == 2)
            copy.terminate()
        assert active.value("SAVE") == standby.value("SAVE") == b"OK"


def write_promoted_standby(pair, directory, kind):
    """A site that was promoted and then flushed, so that only its role mark has its role."""
    shutil.copytree(pair / "standby", directory)
    with site(kind, directory, TARGET_PORT) as standby:
        subprocess.run(tool("standby", "promote", f"127.0.0.1:{standby.port}", "--yes"), check=True)
        for line in "FLUSHALL", "SET promoted 1", "SAVE":
            assert standby.value(*line.split()) == b"OK"


def write_protected_stream(directory):
    """What a protected primary sent for PSYNC, and then at two changes of its protection."""
    directory.mkdir()
    with ServerProcess("gossamer", ["--repl-diskless-sync", "no"]) as primary, primary.client() as link:
        primary.call("SET", "key", 1)
        link.socket.settimeout(1)
        for name, state in ("snapshot", "on"), ("off", "off"), ("on", "on"):
            assert primary.value("REPLCONF", "WRITE-PROTECTION", state) == b"OK"
            if name == "snapshot":
                link.send("PSYNC", "?", -1)
            with (directory / f"{name}.bin").open("wb") as file, contextlib.suppress(TimeoutError):
                while data := link.socket.recv(1 << 16):
                    file.write(data)


def write_flushed_archive(directory):
    with gossamer.Server(port=SOURCE_PORT, repl_diskless_sync_delay=0) as server:
        run(server, *[f"SET key:{n} {n}" for n in range(100)])
        with subprocess.Popen(tool("backup", "follow", f"127.0.0.1:{server.port}", directory)) as archiver:
            wait_until(lambda: any(directory.glob("*/manifest.json")))
            run(server, "SET later 1")
            wait_until(lambda: any(directory.glob("*/stream/0/*.zst")))
            run(server, "FLUSHALL")
            wait_until(lambda: any(directory.rglob("flush*")))
            archiver.terminate()


def write_recording(directory):
    directory.mkdir()
    with gossamer.Server(port=SOURCE_PORT) as server, (directory / "recording.csv").open("w") as lines:
        run(server, "SET key 1")
        words = tool(
            "stat", f"127.0.0.1:{server.port}", 1, 2, "--csv", "--record", directory / "recording.jsonl"
        )
        subprocess.run(words, stdout=lines, check=True)
        client = server.client()
        paths = {client.info()["executable"]: "/usr/bin/gossamer", client.config_get("dir")["dir"]: "/data"}
    recording = directory / "recording.jsonl"
    for local, neutral in paths.items():
        recording.write_text(recording.read_text().replace(local, neutral))


if __name__ == "__main__":
    from support.released_backups import write_backups  # importing it skips a test without zstandard

    root = Path(sys.argv[1]).absolute()
    write_group(root / "group")
    write_expiring_members(root / "expiring-members")
    write_saved_removal(root / "removed")
    write_interrupted_copy(root / "interrupted-copy")
    write_clone(root / "group/a", root / "clone")
    write_clone(root / "group/a", root / "clone-with-settings", "--keep-settings")
    for kind in "gossamer", "redis-server":
        write_standby(root / "standby" / kind, kind)
        write_promoted_standby(root / "standby" / kind, root / "promoted" / kind, kind)
    write_protected_stream(root / "protected-stream")
    write_flushed_archive(root / "flushed-archive")
    write_recording(root / "monitor")
    write_overwritten_values(root / "overwritten")
    write_encrypted_stores(root / "encrypted")
    write_weighted_snapshot(root / "weighted")
    write_compressed_values(root / "compressed")
    write_clusters(root / "cluster")
    write_interrupted_failover(root / "failover")
    write_backups(root / "backups")
    for path in [*root.rglob("*.log"), *root.rglob("*.lock")]:
        path.unlink()
