"""Pictures of `gossamer browse` for the documents, on the data of a small shop. `make screenshots` writes them."""

from __future__ import annotations

import argparse
import gzip
import json
import math
import pickle
import random
import tempfile
from pathlib import Path

import redis

from support.servers import ServerProcess
from support.tools.tool_runs import succeed
from support.web.browse import Browse, Tab
from support.web.browser import Browser

IMAGES = Path(__file__).resolve().parents[3] / "docs" / "images"
PUBLISHED = ("keys", "memory", "console", "recovery", "stream", "phone")
NAMES = "Ada Grace Linus Margaret Dennis Barbara Ken Radia Edsger Frances".split()
GOODS = "kettle lamp backpack notebook headphones teapot blanket compass".split()
ORDER = """{"id": 9007199254740993, "status": "shipped", "total": 129.90, "currency": "EUR",
"customer": {"id": 1042, "name": "Ada Lovelace", "vip": true},
"items": [{"sku": "kettle-02", "quantity": 1, "price": 79.90}, {"sku": "teapot-11", "quantity": 2, "price": 25.00}],
"coupon": null}"""


def fill(client):
    chance = random.Random(1)
    pipe = client.pipeline(transaction=False)
    for number in range(1, 1501):
        pipe.set(
            f"session:{chance.getrandbits(64):016x}", chance.randbytes(260), ex=chance.randrange(900, 80_000)
        )
        pipe.hset(
            f"user:{number}:profile", mapping={"name": chance.choice(NAMES), "visits": chance.randrange(400)}
        )
        if number % 3 == 0:
            pipe.hset(
                f"cart:{number}", mapping={good: chance.randint(1, 4) for good in chance.sample(GOODS, 4)}
            )
            pipe.expire(f"cart:{number}", 5 * 86_400)
            pipe.rpush(f"user:{number}:history", *(f"/products/{chance.randrange(999)}" for _ in range(20)))
        if number % 8 == 0:
            pipe.set(f"cache:page:{number}", gzip.compress(chance.randbytes(700).hex().encode()), ex=3000)
            pipe.set(
                f"cache:query:{number}", pickle.dumps({"rows": list(range(120)), "at": range(3)}), ex=600
            )
        if number <= 200:
            good = chance.choice(GOODS)
            title = f"{chance.choice(['Steel', 'Travel', 'Classic', 'Compact'])} {good}"
            product = {
                "title": title,
                "category": good,
                "price": f"{chance.randrange(9, 140)}.90",
                "stock": number % 37,
            }
            pipe.hset(f"product:{number}", mapping=product)
        if number <= 8:
            pipe.execute_command("JSON.SET", f"order:{7000 + number}", "$", ORDER)
        pipe.zadd("ranking:sales", {f"product:{number}": chance.randrange(5000)})
        event = {"order": 7000 + number, "event": chance.choice(["paid", "packed", "shipped"])}
        pipe.xadd("events:orders", event, id=f"{1_798_200_000_000 + number * 41_000}-0")
        load = 300 + 120 * math.sin(number / 90) + 40 * math.sin(number / 17) + chance.gauss(0, 9)
        pipe.execute_command("TS.ADD", "metrics:checkouts", 1_798_200_000_000 + number * 60_000, round(load))
    for group, count in (("billing", 1500), ("shipping", 1320)):
        pipe.xgroup_create("events:orders", group, 0)
        pipe.xreadgroup(group, "worker-1", {"events:orders": ">"}, count - 12, noack=True)
        pipe.xreadgroup(group, "worker-2", {"events:orders": ">"}, 12)
    pipe.sadd("flags:beta", *NAMES)
    schema = "title TEXT category TAG price NUMERIC SORTABLE stock NUMERIC"
    pipe.execute_command(*f"FT.CREATE products ON HASH PREFIX 1 product: SCHEMA {schema}".split())
    pipe.execute()


def damage(client):
    client.delete("cart:102", "cart:105", "cart:111", "cart:1200")
    client.hset("cart:108", mapping={good: 9 for good in GOODS[:3]})
    client.hdel("cart:108", *GOODS[5:])
    client.hset("cart:12", "lamp", 40)
    client.persist("cart:120")
    client.hset("cart:1501", "lamp", 1)


def scenarios(tab, page, client):
    """Sets up each view in turn, and yields its name."""
    tab.open(page, "keys", key="order:7003")
    tab.until("document.querySelector('[data-state=complete]')")
    tab.wait(".tree")
    yield "keys"
    tab.click("#value button", "Edit")
    tab.wait("dialog textarea")
    yield "edit"
    keys = {
        "stream": "events:orders",
        "series": "metrics:checkouts",
        "hash": "cart:108",
        "pickle": "cache:query:8",
    }
    for name, key in {**keys, "hex": client.scan(0, "session:*", 500)[1][0].decode()}.items():
        tab.open(page, "keys", key=key)
        tab.wait("#value[data-key]")
        tab.until("document.querySelector('[role=treeitem]')")
        yield name
    tab.open(page, "memory")
    tab.wait(".tile")
    yield "memory"
    tab.open(page, "console")
    tab.run("HGETALL cart:108")
    tab.wait(".reply-item")
    tab.run('FT.SEARCH products "@price:[20 80]" SORTBY price LIMIT 0 6')
    tab.wait(".result table")
    tab.type("#command", "ZRANGE ranking:sales 0 9 W")
    yield "console"
    tab.open(page, "channels", match="*")
    tab.wait("[data-state=subscribed]")
    for number, name in enumerate(NAMES):
        client.publish("orders.paid", json.dumps({"order": 7000 + number, "customer": name}))
    tab.wait("td", NAMES[-1])
    yield "channels"
    tab.open(page, "recovery", match="cart:*", key="cart:108")
    tab.until("document.querySelector('[data-state=complete]')")
    tab.wait(".in-backup")
    yield "recovery"
    tab.open(page, "keys", match="cache:page:*")
    tab.wait("[data-state=complete]")
    if tab.browser.read(f"!!{tab.element('button', 'Options')}"):
        tab.click("button", "Options")
    tab.click("button", "Delete matching")
    tab.wait("dialog button", "Delete 1")
    yield "delete"
    tab.open(page, "servers")
    tab.wait("#rows tr")
    yield "servers"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--all", type=Path, metavar="DIRECTORY", help="write every view there, also on a phone"
    )
    everything = parser.parse_args().all
    arguments = ["--compat", "redis:8.8", "--repl-diskless-sync-delay", "0"]
    with (
        ServerProcess("gossamer", arguments) as server,
        tempfile.TemporaryDirectory() as store,
        Browser() as browser,
    ):
        client = redis.Redis(port=server.port, socket_timeout=120, protocol=2)
        fill(client)
        succeed(f"backup 127.0.0.1:{server.port} {store}")
        damage(client)
        tab = Tab(browser)

        def save(name):
            if everything or name in PUBLISHED:
                browser.picture(path := (everything or IMAGES) / f"browse-{name}.png")
                print(path)

        with Browse(f"127.0.0.1:{server.port}", "--backup", store, "--allow-actions") as page:
            browser.look_like(1280, 760, "light")
            for name in scenarios(tab, page, client):
                browser.look_like(1280, 760, "dark" if name in ("console", "stream", "pickle") else "light")
                save(name)
            browser.look_like(390, 760, "dark")
            for name in scenarios(tab, page, client) if everything else ():
                save(f"phone-{name}")
            tab.open(page, "keys", match="cart:10")
            tab.wait("[data-state=complete]")
            tab.wait("a[role=treeitem]")
            save("phone")
        assert browser.messages == [], browser.messages


if __name__ == "__main__":
    main()
