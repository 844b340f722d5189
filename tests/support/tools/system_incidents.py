"""What the catalogue's incidents with several servers share: the products, the systems, and redis-py's clients."""

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from support.servers import ServerProcess, wait_until
from support.tools.data_path import do
from support.tools.plans import DEFAULT_SAVES

REDIS, VALKEY, GOSSAMER = "redis-server-8.8", "valkey-server-9", "gossamer"
# On a busy machine, any command can be slow.
QUICK = ["--repl-diskless-sync-delay", "0", "--slowlog-log-slower-than", "-1", *DEFAULT_SAVES]
NO_RETRIES = {"retry": Retry(NoBackoff(), 0), "socket_timeout": 30}


def mainly_on(main, *others):
    """Run a test on its `product`s: at the full size by default on all three, and at the small size only on `main`."""

    def mark(test):
        test.products = list(dict.fromkeys([main, *(others or (REDIS, VALKEY, GOSSAMER))]))
        return test

    return mark


def client_of(stack, server, **options):
    return stack.enter_context(redis.Redis("127.0.0.1", server.port, **(NO_RETRIES | options)))


def failing(request, *words):
    """`Incident.is_hurt` for a request that fails with one of these words in the error or its class."""

    def is_hurt():
        try:
            request()
        except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
            return any(word in f"{type(error).__name__} {error}" for word in words) or None
        return False

    return is_hurt


def replicated(stack, product, replicas=1, options=()):
    """A primary, and its replicas once they have acknowledged a write."""
    primary = stack.enter_context(ServerProcess(product, [*QUICK, *options]))
    following = [*QUICK, *options, "--replicaof", "127.0.0.1", str(primary.port)]
    servers = [stack.enter_context(ServerProcess(product, following)) for _ in range(replicas)]
    for server in servers:
        server.wait_for_info(master_link_status="up")
    wait_until(lambda: do(primary, "SET key 1", f"WAIT {replicas} 100") == replicas)
    return primary, *servers
