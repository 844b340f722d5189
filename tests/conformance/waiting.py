"""Plays the steps of several clients, some of which block."""

from conformance.arguments import Step
from conformance.differential import Target, stepwise


def played(target: Target, steps: list[str], protocol: int) -> list[list[list[bytes]]]:
    """Per step and client, the raw replies."""
    target.control().call("FLUSHALL")
    clients = [target.connect() for _ in range(3)]
    try:
        for client in clients:
            client.call("HELLO", str(protocol))
        parsed = []
        for step in steps:
            number, _, words = step.partition(": ")
            parsed.append(Step(tuple(word.replace("''", "").encode() for word in words.split()), int(number)))
        observed = stepwise(target, clients, parsed)
        return [[[reply.raw for reply in replies] for replies in step] for step in observed]
    finally:
        for client in clients:
            client.close()
        target.settle()
