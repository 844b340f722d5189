"""Attaching replicas of any implementation, and reading a data set in a form that is equal across
implementations and releases.
"""

from support.servers import wait_until


def attach(replica, primary):
    with replica.client() as client, primary.client() as source:
        source.call("CONFIG", "SET", "repl-diskless-sync-delay", "0")
        client.call("REPLICAOF", "127.0.0.1", primary.port)
        wait_until(
            lambda: b"master_link_status:up" in client.call("INFO", "replication").raw, 60, "the full sync"
        )
        catch_up(source)


def catch_up(primary_client, replicas=1):
    primary_client.timeout_s = 30
    primary_client.call("PUBLISH", "catch-up", "")
    assert primary_client.call("WAIT", replicas, 25000).value >= replicas


def without_times(value):
    """A reply whose Unix times in milliseconds are masked."""
    if isinstance(value, list):
        return [without_times(item) for item in value]
    return "time" if isinstance(value, int) and 10**12 < value < 10**13 else value


def pairs(flat):
    return dict(zip(flat[::2], flat[1::2], strict=True))


def stream_of(info):
    """Consumers without pending entries are left out: the real servers do not replicate all of them."""
    groups = [
        [group[name] for name in (b"name", b"last-delivered-id", b"entries-read")]
        + without_times(group[b"pending"])
        for group in map(pairs, info[b"groups"])
    ]
    return (
        [
            info[name]
            for name in (b"entries", b"last-generated-id", b"max-deleted-entry-id", b"entries-added")
        ],
        groups,
        [info.get(name, 100) for name in (b"idmp-duration", b"idmp-maxsize")],
    )


def value_of(client, key):
    def call(*words):
        reply = client.call(*words)
        assert not reply.is_error, (words, reply)
        return reply.plain()

    def hash_value():
        fields = pairs(call("HGETALL", key))
        times = client.call("HPEXPIRETIME", key, "FIELDS", len(fields), *fields).items()  # none before 7.4
        return fields, {
            field: time.value for field, time in zip(fields, times, strict=False) if time.value > 0
        }

    readers = {
        b"none": lambda: None,
        b"string": lambda: call("GET", key),
        b"list": lambda: call("LRANGE", key, 0, -1),
        b"set": lambda: sorted(call("SMEMBERS", key)),
        b"zset": lambda: {
            member: float(score) for member, score in pairs(call("ZRANGE", key, 0, -1, "WITHSCORES")).items()
        },
        b"hash": hash_value,
        b"stream": lambda: stream_of(pairs(call("XINFO", "STREAM", key, "FULL", "COUNT", 0))),
        b"array": lambda: (call("ARSCAN", key, 0, 2**64 - 2), call("ARNEXT", key)),
    }
    kind = call("TYPE", key)
    return kind, readers[kind](), call("PEXPIRETIME", key)


def data_of(server):
    """The keys of databases 0 and 1, and the function libraries."""
    with server.client() as client:
        data = {
            "functions": sorted(
                pairs(each)[b"library_code"] for each in client.call("FUNCTION", "LIST", "WITHCODE").plain()
            )
        }
        for database in (0, 1):
            client.call("SELECT", database)
            data |= {(database, key): value_of(client, key) for key in client.call("KEYS", "*").plain()}
        return data
