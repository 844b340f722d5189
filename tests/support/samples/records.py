"""Made-up values that resemble each other, as the values of an application do. Each depends only on its number."""

import base64
import json
import random
import uuid

_CHANCE = random.Random(0)
WORDS = ["".join(_CHANCE.choices("etaoinshrdlucmfwyp", k=_CHANCE.randint(3, 10))) for _ in range(200)]


def order_fields(number):
    chance = random.Random(number)
    fields = {
        "order_id": str(uuid.UUID(int=chance.getrandbits(128))),
        "status": chance.choice(["created", "paid", "shipped", "delivered"]),
        "created_at": f"2026-{chance.randint(1, 12):02}-{chance.randint(1, 28):02}T{chance.randint(0, 23):02}:00:00Z",
        "visits": str(chance.randint(100, 900)),
    }
    for line in range(8):
        fields[f"line_{line}_description"] = " ".join(chance.choices(WORDS, k=4))
        fields[f"line_{line}_price_in_cents"] = str(chance.randint(100, 99_999))
    return fields


def order(number):
    """A JSON document of about 900 bytes."""
    return json.dumps(order_fields(number)).encode()


def record_of_kind(kind, number):
    """About 1,000 bytes of JSON. Two kinds have nothing in common, as the values of two applications."""
    names = random.Random(kind)
    chance = random.Random(number * 1000 + kind)
    return json.dumps({names.randbytes(10).hex(): chance.randrange(10**6) for _ in range(30)}).encode()


def task_message(number):
    """About 1,000 bytes, with the fields of a message of Celery."""
    chance = random.Random(number)
    task, tag = (str(uuid.UUID(int=chance.getrandbits(128))) for _ in range(2))
    name = chance.choice(["shop.tasks.send_receipt", "shop.tasks.resize_image", "shop.tasks.charge"])
    arguments = [chance.randrange(10**7), chance.choice(WORDS)]
    body = [arguments, {}, dict.fromkeys(("callbacks", "errbacks", "chain", "chord"))]
    headers = {
        "lang": "py", "task": name, "id": task, "shadow": None, "eta": None, "expires": None, "group": None,
        "group_index": None, "retries": 0, "timelimit": [None, None], "root_id": task, "parent_id": None,
        "argsrepr": repr(tuple(arguments)), "kwargsrepr": "{}", "origin": "gen4711@web-1", "ignore_result": False,
        "replaced_task_nesting": 0, "stamped_headers": None, "stamps": {},
    }  # fmt: skip
    properties = {
        "correlation_id": task, "reply_to": str(uuid.UUID(int=7**45)), "delivery_mode": 2,
        "delivery_info": {"exchange": "", "routing_key": "celery"}, "priority": 0, "body_encoding": "base64",
        "delivery_tag": tag,
    }  # fmt: skip
    message = {
        "body": base64.b64encode(json.dumps(body).encode()).decode(), "content-encoding": "utf-8",
        "content-type": "application/json", "headers": headers, "properties": properties,
    }  # fmt: skip
    return json.dumps(message).encode()
