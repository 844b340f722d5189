"""The redis-py clients, with default settings. ../clients.py describes the argument and the records."""

import itertools
import json
import sys
import threading
import time
from pathlib import Path

from batches import batch
from redis import Redis
from redis.sentinel import Sentinel

PLAN = json.loads(sys.argv[1])


def connect(password):
    if PLAN["kind"] == "sentinel":
        addresses = [("127.0.0.1", port) for port in PLAN["members"]]
        sentinel = Sentinel(addresses, sentinel_kwargs={"password": password})
        return sentinel.master_for("mymaster", password=password, db=PLAN["db"])
    return Redis("127.0.0.1", PLAN["port"], password=password, db=PLAN["db"])


def write(client, name, number):
    if PLAN["kind"] == "bulk":
        client.mset(batch(name, number))
    else:
        client.rpush(name, number)
    if PLAN["kind"] == "short-lived":
        client.connection_pool.disconnect()


def keep_writing(name):
    password = client = None
    due_s = time.time()
    for number in itertools.count():
        if (current := Path("password").read_text()) != password:
            password, client = current, connect(current)
        began_s, problem = time.time(), ""
        try:
            write(client, name, number)
        except Exception as error:
            problem = f"{type(error).__name__}: {error}"
        with open(f"{name}.jsonl", "a") as records:
            records.write(json.dumps([number, began_s, time.time(), password, problem]) + "\n")
        due_s += PLAN["interval_s"]
        time.sleep(max(0, due_s - time.time()))


for each in PLAN["names"]:
    threading.Thread(target=keep_writing, args=[each]).start()
