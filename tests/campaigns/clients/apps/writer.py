"""Writes with redis-py, valkey-py or GLIDE. ../writers.py describes the environment, the input and the output."""

import importlib
import os
import sys
from importlib import metadata

CLIENT, KEY = os.environ["CLIENT"], os.environ["KEY"]
PASSWORD, USES_TLS = os.environ["PASSWORD"] or None, "SSL_CERT_FILE" in os.environ
SENTINELS = [(host, 26379) for host in os.environ["SENTINELS"].split()]


def connect():
    library = importlib.import_module(CLIENT.removesuffix("-py"))
    if SENTINELS:
        options = {"socket_timeout": 2, "ssl": USES_TLS}
        for_sentinels = {**options, "password": os.environ["SENTINEL_PASSWORD"] or None, "retry": None}
        sentinel = library.Sentinel(SENTINELS, sentinel_kwargs={**for_sentinels, "socket_timeout": 0.5})
        client = sentinel.master_for("mymaster", password=PASSWORD, **options)
    else:
        client = library.from_url(os.environ["URL"])
    return library.__version__, lambda number: client.rpush(KEY, number)


def connect_glide():
    glide = importlib.import_module("glide_sync")
    configuration = glide.GlideClientConfiguration(
        [glide.NodeAddress("127.0.0.1", 6380)],
        use_tls=USES_TLS,
        credentials=glide.ServerCredentials(PASSWORD) if PASSWORD else None,
        node_discovery_mode=glide.NodeDiscoveryMode.STATIC,
        request_timeout=2000,
    )
    client = glide.GlideClient.create(configuration)
    return metadata.version("valkey-glide-sync"), lambda number: client.rpush(KEY, [number])


sys.stdout = os.fdopen(os.dup(1), "w")
os.dup2(2, 1)  # GLIDE logs to the standard output
version, write = connect_glide() if CLIENT == "GLIDE" else connect()
print(version, flush=True)
for line in sys.stdin:
    try:
        write(line.strip())
    except Exception as error:
        print(repr(f"{type(error).__name__}: {error}"), flush=True)
    else:
        print("ok", flush=True)
