"""Incidents of one server: a client is hurt, `gossamer doctor` names the cause, and its remedy ends that.

A docstring names the public report or guide that a case follows. The others are variations of those.
"""

import shutil
import tempfile

import pytest

from support.servers import wait_until
from support.tools.incidents import check_incident, in_step
from support.tools.scenes import GOSSAMER, MB, REDIS, VALKEY, Catalogue, Scene

pytestmark = pytest.mark.peers
INCIDENTS = Catalogue()
LARGE = b"x" * MB


def switch():
    """A list that is true until the operator's step, which is returned too, has changed the application."""
    is_on = [True]
    return is_on, is_on.clear


# -- memory and files ---------------------------------------------------------------------------------------


def fill(scene, policy):
    scene.do("DEBUG", "POPULATE", 400, "cart", 10_000)
    scene.set(maxmemory_policy=policy, maxmemory=scene.number("used_memory") - MB // 2)
    return lambda: scene.gets("OOM", "SET", "order", 1)


def with_ttls(scene):
    return "add-ttls", lambda: scene.app.pipeline(["EXPIRE", f"cart:{n}", 3600] for n in range(400))


@INCIDENTS.on()
def memory_is_full_without_eviction(scene):
    """https://github.com/sourcegraph/sourcegraph-public-snapshot/issues/296"""
    return scene.incident(
        fill(scene, "noeviction"),
        "memory",
        "noeviction",
        "SET from",
        "shop",
        "400 keys cart:*",
        by_hand=with_ttls(scene),
    )


@INCIDENTS.on()
def no_key_has_a_ttl_to_be_evicted(scene):
    """https://github.com/opencollective/opencollective-api/pull/10005"""
    return scene.incident(
        fill(scene, "volatile-lru"),
        "memory",
        "volatile-lru",
        "no key has one",
        "shop",
        by_hand=with_ttls(scene),
    )


@INCIDENTS.on()
def a_script_gets_oom(scene):
    """https://github.com/redis/redis/issues/8623"""
    fill(scene, "volatile-ttl")
    script = "return redis.call('SET', KEYS[1], 1)"
    return scene.incident(
        lambda: scene.gets("OOM", "EVAL", script, 1, "lock"),
        "memory",
        "volatile-ttl",
        "OOM",
        by_hand=with_ttls(scene),
    )


@INCIDENTS.on()
def generated_scripts_fill_the_memory(scene):
    scene.app.pipeline(["SCRIPT", "LOAD", f"return {n} --" + "x" * 100_000] for n in range(80))
    scene.set(maxmemory_policy="allkeys-lru", maxmemory=scene.number("used_memory") - MB)
    return scene.incident(
        lambda: scene.gets("OOM", "SET", "order", 1),
        "script-cache",
        "80 cached scripts",
        by_hand=("change-client", lambda: scene.app.call("EVAL", "return ARGV[1]", 0, 1)),
    )


@INCIDENTS.on()
def snapshots_fail(scene):
    """https://github.com/redis/redis/issues/9913"""
    (obstacle := scene.server.directory / "dump.rdb").mkdir()
    scene.set(save="3600 1")
    scene.do("BGSAVE")
    return scene.incident(
        lambda: scene.gets("MISCONF", "LPUSH", "jobs", 1), "persistence", "snapshot", "LPUSH from", "shop",
        by_hand=("fix-directory", lambda: shutil.rmtree(obstacle)),
    )  # fmt: skip


@INCIDENTS.on(REDIS, VALKEY)
def the_directory_is_deleted(scene):
    """Gossamer keeps the path of its directory, so it needs no restart."""
    directory = scene.server.directory
    scene.do("DEBUG", "POPULATE", 100)
    scene.set(save="3600 1")
    shutil.rmtree(directory)
    scene.do("BGSAVE")
    return scene.incident(
        lambda: scene.once(["SET", "key:1", 1]).is_error,
        "persistence",
        "has been deleted",
        values={"rescued-data": scene.enter_context(tempfile.TemporaryDirectory())},
        by_hand=("create-directory", directory.mkdir),
    )


@INCIDENTS.on()
def a_job_flushes_the_database(scene):
    is_on, stop = switch()
    job = scene.client("cleanup")

    def is_hurt():
        scene.app.call("SET", "session", 1)
        if is_on:
            job.call("FLUSHDB")
        return scene.app.call("GET", "session").is_null

    return scene.incident(
        is_hurt,
        "flushed",
        "FLUSHDB from",
        "cleanup",
        by_hand={"stop-deleting-client": stop, "deny-flushes": lambda: None},
    )


# -- a server that serves nobody ----------------------------------------------------------------------------


@INCIDENTS.on()
def a_script_never_ends(scene):
    """https://github.com/taskforcesh/bullmq/issues/265"""
    scene.set(busy_reply_threshold=1)
    scene.client().send("EVAL", "while true do end", 0)
    return scene.incident(lambda: scene.gets("BUSY", "GET", "k"), "busy-script", "EVAL")


@INCIDENTS.on()
def a_function_never_ends(scene):
    """https://github.com/redis/redis/issues/11215"""
    scene.set(busy_reply_threshold=1)
    scene.do(
        "FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() while true do end end)"
    )
    scene.client().send("FCALL", "f", 0)
    return scene.incident(lambda: scene.gets("BUSY", "GET", "k"), "busy-script", "FCALL")


@INCIDENTS.on(REDIS, VALKEY)
def the_data_is_being_loaded(scene):
    scene.set(rdbcompression="no", key_load_delay=20_000, loading_process_events_interval_bytes=1024)
    scene.do("DEBUG", "POPULATE", 5000, "cart", 1100)
    scene.client().send("DEBUG", "RELOAD")
    return scene.incident(
        lambda: scene.gets("LOADING", "GET", "k"), "loading", "LOADING",
        by_hand=("await-loading", lambda: scene.set(key_load_delay=0)),
    )  # fmt: skip


@INCIDENTS.on()
def a_tool_has_left_the_writes_paused(scene):
    scene.do("CLIENT", "PAUSE", 600_000, "WRITE")
    scene.app.send("SET", "order", 1)
    return scene.incident(lambda: scene.number("blocked_clients") == 1, "paused", "SET from", "shop")


# -- connections --------------------------------------------------------------------------------------------


def is_turned_away(scene):
    reply = scene.once(["PING"])
    return reply is None or reply.is_error


@INCIDENTS.on()
def a_leak_has_used_up_maxclients(scene):
    """https://github.com/apecloud/ApeRAG/issues/584"""
    leaked = [scene.client("leaky") for _ in range(10)]
    scene.set(maxclients=12)

    def restart():
        for client in leaked:
            client.close()

    return scene.incident(
        lambda: is_turned_away(scene),
        "rejected",
        "maxclients",
        by_hand={"restart-client": restart, "raise-maxclients": lambda: scene.set(maxclients=100)},
    )


@INCIDENTS.on()
def bursts_of_connections_exceed_maxclients(scene):
    """https://github.com/getsentry/sentry/issues/3815"""
    leaked = [scene.client("leaky") for _ in range(20)]
    scene.set(maxclients=30)

    def is_hurt():
        before = scene.number("rejected_connections")
        burst = [scene.server.client() for _ in range(10)]
        is_turned_away(scene)
        for client in burst:
            client.close()
        wait_until(lambda: scene.number("connected_clients") <= 23)
        return scene.number("rejected_connections") > before

    return scene.incident(
        is_hurt,
        "rejected",
        "maxclients is 30",
        "leaky",
        by_hand=("restart-client", lambda: [each.close() for each in leaked]),
    )


def stop_reading(scene, send):
    """Fill a client's buffer in the server until there is no room for writes."""
    limit = scene.number("used_memory") + 6 * MB
    while scene.number("used_memory") < limit + 2 * MB:
        send()
    scene.set(maxmemory=limit)
    return lambda: scene.gets("OOM", "SET", "order", 1)


def wait_for_idle(scene, name):
    def is_idle():
        (line,) = [each for each in scene.do("CLIENT", "LIST").split(b"\n") if b" name=%s " % name in each]
        return int(line.partition(b" idle=")[2].split()[0]) >= 2

    wait_until(is_idle, pause_s=0.2)


@INCIDENTS.on()
def a_client_does_not_read_its_replies(scene):
    """https://www.netdata.cloud/guides/redis/redis-client-output-buffer-limit/"""
    stuck = scene.client("exporter")
    scene.do("RPUSH", "rows", *[b"x" * 1000] * 1000)
    is_hurt = stop_reading(scene, lambda: stuck.send("LRANGE", "rows", 0, -1))
    wait_for_idle(scene, b"exporter")
    return scene.incident(
        is_hurt, "client-buffers", "LRANGE from", "exporter", by_hand=("fix-client", stuck.close)
    )


@INCIDENTS.on()
def a_subscriber_does_not_keep_up(scene):
    """https://github.com/redis/redis/issues/91"""
    scene.set(client_output_buffer_limit="pubsub 0 0 0")
    stuck = scene.client("feed")
    stuck.call("SUBSCRIBE", "news")
    is_hurt = stop_reading(scene, lambda: scene.admin.pipeline([["PUBLISH", "news", b"x" * 10_000]] * 100))
    wait_for_idle(scene, b"feed")
    return scene.incident(
        is_hurt, "client-buffers", "subscriber", "feed", by_hand=("fix-client", stuck.close)
    )


@INCIDENTS.on()
def a_transaction_is_never_executed(scene):
    stuck = scene.client("importer")
    stuck.call("MULTI")
    is_hurt = stop_reading(scene, lambda: stuck.call("SET", "row", LARGE))
    wait_for_idle(scene, b"importer")
    return scene.incident(is_hurt, "client-buffers", "MULTI", "importer", by_hand=("fix-client", stuck.close))


@INCIDENTS.on()
def a_forgotten_monitor_fills_the_memory(scene):
    """https://www.netdata.cloud/guides/redis/redis-client-output-buffer-limit/"""
    scene.client("debugging").call("MONITOR")
    is_hurt = stop_reading(scene, lambda: scene.do("ECHO", LARGE))
    return scene.incident(is_hurt, "monitor-client", "MONITOR", "debugging")


@INCIDENTS.on()
def subscribers_exceed_the_output_limit(scene):
    """https://github.com/redis/redis-py/issues/1261"""
    scene.set(client_output_buffer_limit="pubsub 64kb 0 0")

    def is_hurt():
        with scene.server.client() as subscriber:
            subscriber.call("SUBSCRIBE", "frames")
            scene.app.pipeline([["MULTI"], *[["PUBLISH", "frames", b"x" * 10_000]] * 20, ["EXEC"]])
            try:
                return not [subscriber.read() for _ in range(20)]
            except ConnectionError:
                return True

    return scene.incident(
        is_hurt, "output-limit", "client-output-buffer-limit", "PUBLISH",
        "64.0 KiB in the class pubsub",
    )  # fmt: skip


@INCIDENTS.on()
def a_value_exceeds_the_query_limit(scene):
    scene.set(client_query_buffer_limit="1mb")
    return scene.incident(
        lambda: scene.once(["SET", "upload", LARGE * 2]) is None, "query-limit", "client-query-buffer-limit"
    )


@INCIDENTS.on()
def clients_are_evicted(scene):
    scene.set(maxmemory_clients="1mb")
    return scene.incident(
        lambda: scene.once(["SET", "upload", LARGE * 2]) is None, "evicted-clients", "maxmemory-clients",
        "1.0 MiB",
    )  # fmt: skip


# -- logins and permissions ---------------------------------------------------------------------------------


def add_user(scene, *rules):
    scene.do("ACL", "SETUSER", "orders", "on", ">secret", *rules)
    scene.app.call("AUTH", "orders", "secret")


@INCIDENTS.on()
def clients_have_the_old_password(scene):
    """https://github.com/redis/redis/issues/11365"""
    scene.do("ACL", "SETUSER", "orders", "on", ">new", "~*", "+@all")
    passwords = ["new", "old"]
    return scene.incident(
        lambda: scene.gets("WRONGPASS", "AUTH", "orders", passwords[-1]), "denied-logins", "The password is wrong:",
        "user orders from 127.0.0.1", values={"CLIENT_PASSWORD": "old"}, by_hand=("fix-client-login", passwords.pop),
    )  # fmt: skip


@INCIDENTS.on()
def a_restart_has_lost_a_user(scene):
    users = ["default", "orders"]
    return scene.incident(
        lambda: scene.gets("WRONGPASS", "AUTH", users[-1], "secret"), "denied-logins", "does not exist", "orders",
        by_hand={"create-user": lambda: add_user(scene, "~*", "+@all"), "fix-client-login": users.pop},
    )  # fmt: skip


@INCIDENTS.on()
def the_server_has_lost_its_password(scene):
    passwords = ["secret"]

    def restore():
        scene.set(requirepass="secret")
        scene.arguments += ["--pass", "secret"]

    return scene.incident(
        lambda: bool(passwords) and scene.gets("ERR", "AUTH", *passwords), "denied-logins", "the server has none",
        "shop", by_hand={"set-password": restore, "remove-client-password": passwords.clear},
    )  # fmt: skip


@INCIDENTS.on()
def a_client_has_no_password(scene):
    """https://github.com/redis/redis/issues/11365"""
    scene.set(requirepass="secret")
    scene.arguments += ["--pass", "secret"]
    scene.app = scene.client()
    return scene.incident(
        lambda: scene.gets("NOAUTH", "GET", "k"), "errors", "NOAUTH", "GET from 127.0.0.1",
        by_hand=("fix-client-login", lambda: scene.app.call("AUTH", "secret")),
    )  # fmt: skip


@INCIDENTS.on()
def a_user_may_not_run_a_command(scene):
    """https://github.com/redis/lettuce/issues/1379"""
    add_user(scene, "~*", "+@read")
    return scene.incident(
        lambda: scene.gets("NOPERM", "INCR", "k"), "denied-commands", "INCR by user orders", "shop"
    )


@INCIDENTS.on()
def a_user_may_not_use_a_key(scene):
    add_user(scene, "~order:*", "+@all")
    key = "it's$(a);[key]*"
    return scene.incident(lambda: scene.gets("NOPERM", "GET", key), "denied-commands", key, "orders")


@INCIDENTS.on()
def a_user_may_not_use_a_channel(scene):
    add_user(scene, "~*", "+@all")
    return scene.incident(
        lambda: scene.gets("NOPERM", "PUBLISH", "news", 1), "denied-commands", "channel news"
    )


# -- other errors -------------------------------------------------------------------------------------------


@INCIDENTS.on()
def two_programs_use_one_key(scene):
    scene.do("SET", "jobs", 1)
    return scene.incident(
        lambda: scene.gets("WRONGTYPE", "LPUSH", "jobs", 1), "errors", "WRONGTYPE", "LPUSH from", "shop",
        by_hand=("fix-client", lambda: scene.do("RENAME", "jobs", "job-count")),
    )  # fmt: skip


@INCIDENTS.on()
def a_client_does_not_load_its_script_again(scene):
    """https://github.com/sidekiq/sidekiq/issues/2240"""
    digest = scene.do("SCRIPT", "LOAD", "return 1")
    scene.do("SCRIPT", "FLUSH")
    return scene.incident(
        lambda: scene.gets("NOSCRIPT", "EVALSHA", digest, 0), "errors", "NOSCRIPT", "EVALSHA from", "shop",
        "has sent SCRIPT FLUSH",
        by_hand=dict.fromkeys(("restart-client", "fix-client"), lambda: scene.do("SCRIPT", "LOAD", "return 1")),
    )  # fmt: skip


@INCIDENTS.on()
def a_consumer_group_is_gone(scene):
    """https://github.com/comet-ml/opik/pull/5525"""
    return scene.incident(
        lambda: scene.gets("NOGROUP", "XREADGROUP", "GROUP", "g", "c", "STREAMS", "events", ">"),
        "errors", "NOGROUP", "XREADGROUP from", "shop",
        by_hand=("create-consumer-group", lambda: scene.do("XGROUP", "CREATE", "events", "g", "$", "MKSTREAM")),
    )  # fmt: skip


@INCIDENTS.on()
def a_counter_holds_text(scene):
    scene.do("SET", "visits", "null")
    return scene.incident(
        lambda: scene.gets("ERR", "INCR", "visits"), "errors", "ERR", "INCR from", "shop",
        by_hand=("fix-client", lambda: scene.do("SET", "visits", 0)),
    )  # fmt: skip


@INCIDENTS.on()
def a_script_returns_an_error_of_its_own(scene):
    is_on, correct = switch()
    return scene.incident(
        lambda: scene.gets("QUOTA", "EVAL", "return redis.error_reply('QUOTA used up')" if is_on else "return 1", 0),
        "errors", "QUOTA", "EVAL from", "shop", by_hand=("fix-client", correct),
    )  # fmt: skip


@INCIDENTS.on()
def a_module_is_missing(scene):
    is_on, correct = switch()
    return scene.incident(
        lambda: scene.gets("ERR", "GRAPH.QUERY" if is_on else "GET", "g"), "errors", "unknown command",
        by_hand=("fix-client", correct),
    )  # fmt: skip


# -- slow commands ------------------------------------------------------------------------------------------


def with_slow_client(scene, request, names, task):
    """The application is hurt if the server has spent 10 ms on the other client's request before its own.

    The request must take well over that on every product, even on a fast CPU with SHA instructions.
    """
    scene.set(slowlog_log_slower_than=10_000)
    scene.fix_the_window()
    is_on, report = [True], scene.client("report")

    def is_hurt():
        before = scene.do("SLOWLOG", "GET", 1)
        if is_on:
            report.call(*request)
        return bool(is_on) and scene.do("SLOWLOG", "GET", 1) != before

    def change():
        is_on.clear()
        scene.do("SLOWLOG", "RESET")  # a busy machine spaces the entries like stalls that recur

    return scene.incident(
        is_hurt, "slow-commands", *names, "report", by_hand={task: change, "stop-client": change}
    )


@INCIDENTS.on()
def a_client_runs_keys(scene):
    """https://www.dbpro.app/blog/how-to-fix-slow-redis-queries"""
    scene.do("DEBUG", "POPULATE", 4000, "a" * 100)
    return with_slow_client(scene, ["KEYS", "*" + "[ab]" * 8 + "z"], ["KEYS from"], "use-scan")


@INCIDENTS.on()
def a_script_is_slow(scene):
    """https://github.com/bee-queue/bee-queue/issues/448"""
    script = "local text = string.rep('x', 1e5) for _ = 1, 500 do redis.sha1hex(text) end"
    return with_slow_client(
        scene, ["EVAL", script, 1, "delayed-jobs"], ["EVAL on delayed-jobs"], "shorten-script"
    )


@INCIDENTS.on(VALKEY, GOSSAMER)
def a_large_value_is_read_again_and_again(scene):
    """https://learn.microsoft.com/azure/azure-cache-for-redis/cache-best-practices-server-load"""
    scene.fix_the_window()
    scene.do("SET", "catalog", LARGE * 2)
    return scene.incident(
        lambda: len(scene.app.call("GET", "catalog").raw) > MB, "large-replies", "GET on catalog", "shop",
        by_hand=("change-client", lambda: scene.do("SET", "catalog", "small")),
    )  # fmt: skip


@INCIDENTS.on()
def each_request_opens_a_connection(scene):
    """https://learn.microsoft.com/azure/azure-cache-for-redis/cache-best-practices-server-load"""
    scene.fix_the_window()
    is_on, use_pool = switch()

    def is_hurt():
        before = scene.number("total_connections_received")
        for _ in range(25):
            scene.once(["HGET", "user", "name"]) if is_on else scene.app.call("HGET", "user", "name")
        return (
            scene.number("total_connections_received") - before >= 25
        )  # each request has waited for a handshake

    return scene.incident(is_hurt, "connection-churn", "HGET", by_hand=("use-pool", use_pool))


@INCIDENTS.each
def test_the_doctor_names_the_cause_and_its_remedy_ends_the_incident(case, product):
    with Scene(product) as scene:
        check_incident(INCIDENTS.cases[case](scene), in_step)
