"""`gossamer cluster`: its arguments, those of redis-cli --cluster, valkey-cli --cluster and redis-trib.rb.

Owns the verbs, the options under all their names, and the help. What a verb does is in `ops/cluster_*.py`.
"""

from __future__ import annotations

import getpass
import os
import signal
import sys
import threading
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from gossamer.cli.arguments import interruptible
from gossamer.ops.cluster.plan import refusal
from gossamer.ops.cluster.session import Options, Session, Stop
from gossamer.ops.common.targets import (
    Access,
    Address,
    TargetError,
    Tls,
    access_from_environment,
    parse_address,
    parse_target,
)

DEFAULT_DIRECTORY: Final = "data/cluster"
DEFAULT_FIRST_PORT: Final = 7000
WRONG_NUMBER: Final = "[ERR] Wrong number of arguments for specified --cluster sub command"

# Option -> field of Options and its value. Each option may also be written with the prefix --cluster-.
FLAGS: Final[dict[str, tuple[str, object]]] = {
    "yes": ("yes", True),
    "dry-run": ("dry_run", True),
    "simulate": ("dry_run", True),
    "json": ("json", True),
    "valkey": ("valkey", True),
    "copy": ("copy", True),
    "replace": ("replace", True),
    "use-empty-masters": ("use_empty", True),
    "use-empty-primaries": ("use_empty", True),
    "slave": ("as_replica", True),
    "replica": ("as_replica", True),
    "search-multiple-owners": ("search_multiple_owners", True),
    "fix-with-unreachable-masters": ("fix_unreachable", True),
    "fix-with-unreachable-primaries": ("fix_unreachable", True),
    "only-masters": ("only", "primaries"),
    "only-primaries": ("only", "primaries"),
    "only-replicas": ("only", "replicas"),
    "use-atomic-slot-migration": ("atomic", True),
    "no-atomic": ("atomic", False),
    "dead": ("dead", True),
    "once": ("once", True),
    "scale-in": ("scales_in", True),
}
VALUES: Final[dict[str, tuple[str, Callable[[str], object]]]] = {
    "replicas": ("replicas", int),
    "to": ("to", str),
    "slots": ("slots", int),
    "timeout": ("timeout_ms", int),
    "pipeline": ("pipeline", int),
    "threshold": ("threshold", float),
    "master-id": ("primary_id", str),
    "primary-id": ("primary_id", str),
    "primaries-id": ("primary_id", str),
    "by": ("by", str),
    "max-latency": ("max_latency_ms", lambda text: milliseconds(text)),
    "journal": ("journal", str),
    "watch": ("watch_s", float),
    "wait": ("wait_s", float),
    "restart-command": ("restart_command", str),
    "dns": ("dns", str),
    "resolver": ("resolver", str),
    "grace": ("grace_s", float),
    "interval": ("interval_s", float),
    "via": ("via", str),
}
IGNORED: Final = frozenset(("auto-weights", "no-auth-warning", "verbose"))
HELP: Final = """\
Usage: gossamer cluster VERB ... [options]        The options of redis-cli --cluster count with and without
                                                  their prefix: --cluster-replicas 1, --replicas 1.
See it:
  check       HOST:PORT                 every disagreement between the nodes; --search-multiple-owners
  info        HOST:PORT                 keys, slots and replicas of each primary
  where       HOST:PORT KEY...          slot, primary and replicas of a key
Make and change it:
  join        --dns NAME[:PORT]         one cluster of all that is behind the name, also when pods come and go:
                                        --shards N  --replicas N  --once  --resolver IP  --grace SECONDS  --scale-in
  create      HOST:PORT...              --replicas N  --zones HOST=ZONE,...  --wait SECONDS
  add-node    NEW:PORT HOST:PORT        --replica  --primary-id ID
  del-node    HOST:PORT ID              moves its replicas, tells all others, resets it
  forget      [HOST:PORT] ID... | --dead    --watch SECONDS
  reshard     HOST:PORT                 --from ID,...|all  --to ID  --slots N
  rebalance   HOST:PORT                 --weight ID=W ...  --use-empty-primaries  --threshold PERCENT
                                        --by slots|keys|bytes|cpu
  fix         HOST:PORT                 --search-multiple-owners  --fix-with-unreachable-primaries
  rolling     HOST:PORT                 --restart-command 'ssh {host} systemctl restart redis'
  move        HOST:PORT                 --to NEW:PORT...  new nodes, also of another make, replace all others
Use it:
  call        HOST:PORT COMMAND...      --only-primaries  --only-replicas
  set-timeout HOST:PORT MILLISECONDS
  import      HOST:PORT                 --from HOST:PORT  --from-user U  --from-pass P  --copy  --replace
  backup      HOST:PORT DIRECTORY
On this machine:
  up          --shards 3 --replicas 1 --port 7000 --dir data/cluster  --server PROGRAM
  down        --dir data/cluster

Slots move:   --max-latency 5ms  --pipeline KEYS  --timeout MS  --no-atomic  --replace
Everywhere:   --dry-run  --yes  --json  --journal DIRECTORY|none  --valkey (the words of valkey-cli)
Access:       -a PASSWORD (better: REDISCLI_AUTH)  --user NAME  --askpass  --tls --cacert F --cert F --key F --insecure
              --via ssh://MACHINE
A command that was killed goes on when it is given again."""


class Usage(Exception):
    """The command line cannot be understood."""


def milliseconds(text: str) -> float:
    """`5ms`, `0.5s` or `5`."""
    if text.endswith("ms"):
        return float(text[:-2])
    return float(text[:-1]) * 1000 if text.endswith("s") else float(text)


class Words:
    """The parsed command line."""

    def __init__(self, words: Sequence[str], valkey: bool) -> None:
        self.options = Options(valkey=valkey, yes=os.environ.get("REDISCLI_CLUSTER_YES") == "1")
        self.rest: list[str] = []
        self.destinations: list[str] = []  # the new nodes of `move`
        self.source = ""
        self.local = {"shards": "3", "port": str(DEFAULT_FIRST_PORT), "dir": DEFAULT_DIRECTORY, "server": ""}
        self.access = Access()
        self.source_access = Access()
        self.tls: dict[str, str] = {}
        self.words = list(words)
        while self.words:
            self.take(self.words.pop(0))
        if self.tls:
            tls = Tls(self.tls.get("cacert", ""), self.tls.get("cert", ""), self.tls.get("key", ""))
            tls = replace(tls, verifies="insecure" not in self.tls, server_name=self.tls.get("sni", ""))
            self.access = replace(self.access, tls=tls)
        self.access = replace(self.access, via=self.options.via)
        self.options.access = access_from_environment(self.access)
        self.options.source_access = self.source_access

    def take(self, word: str) -> None:
        """Read one word, and the values that belong to it."""
        name = word.removeprefix("--").removeprefix("cluster-")
        is_call = self.rest[:1] == ["call"] and len(self.rest) > 1
        if not word.startswith("-") or (is_call and not name.startswith("only-")) or word == "-":
            self.rest.append(word)
        elif word.startswith("--") and name in FLAGS:
            field, value = FLAGS[name]
            setattr(self.options, field, value)
        elif name == "to" and self.rest[:1] == ["move"]:
            self.destinations.append(self.value(word))
            while self.words and not self.words[0].startswith("-"):
                self.destinations.append(self.words.pop(0))
        elif word.startswith("--") and name in VALUES:
            field, convert = VALUES[name]
            try:
                setattr(self.options, field, convert(self.value(word)))
            except ValueError:
                raise Usage(word) from None
        elif not self.take_special(word, name) and name not in IGNORED:
            raise Usage(word)

    def value(self, word: str) -> str:
        if not self.words:
            raise Usage(word)
        return self.words.pop(0)

    def take_special(self, word: str, name: str) -> bool:
        """Read an option that sets more than one field."""
        if name == "from":
            self.source = self.value(word)
            self.options.sources += [part for part in self.source.split(",") if part]
        elif name in ("weight", "zones"):
            self.take_pairs(word, name)
        elif name in self.local:
            self.local[name] = self.value(word)
        elif word in ("-a", "--pass"):
            self.access = replace(self.access, password=self.value(word))
        elif word == "--user":
            self.access = replace(self.access, user=self.value(word))
        elif word == "--askpass":
            self.access = replace(self.access, password=getpass.getpass("Please input password: "))
        elif name == "from-user":
            self.source_access = replace(self.source_access, user=self.value(word))
        elif name == "from-pass":
            self.source_access = replace(self.source_access, password=self.value(word))
        elif name == "from-askpass":
            self.source_access = replace(
                self.source_access, password=getpass.getpass("Please input source's password: ")
            )
        elif name in ("tls", "insecure"):
            self.tls[name] = "yes"
        elif name in ("cacert", "cert", "key", "sni"):
            self.tls[name] = self.value(word)
        else:
            return False
        return True

    def take_pairs(self, word: str, name: str) -> None:
        """Read `--weight a=1 b=2`. The option may be repeated, and commas may separate the pairs."""
        given = self.value(word).split(",")
        while self.words and "=" in self.words[0] and not self.words[0].startswith("-"):
            given += self.words.pop(0).split(",")
        for pair in given:
            key, equals, value = pair.rpartition("=")
            try:
                if not equals:
                    raise ValueError
                if name == "zones":
                    self.options.zones[key] = value
                else:
                    self.options.weights[key] = float(value)
            except ValueError:
                raise Usage(word) from None

    # -- places ---------------------------------------------------------------------------------------------

    def place(self, text: str) -> list[Address]:
        """The addresses behind one word: HOST:PORT, HOST:PORT@BUS, a URL or a name from the file of names."""
        if "://" not in text and not text.startswith("@"):
            text = text.partition("@")[0] if text.rpartition("@")[2].isdigit() else text
        target = parse_target(text, self.options.access)
        self.options.access = target.access
        return list(target.seeds)

    def seed(self) -> None:
        """Read which cluster is meant, from the next word or the next two."""
        if not self.rest:
            raise Stop(WRONG_NUMBER, to_stderr=True)
        word = self.rest.pop(0)
        if self.rest and self.rest[0].isdigit() and ":" not in word and not word.startswith("@"):
            word = f"{word}:{self.rest.pop(0)}"
        self.options.seeds = self.place(word)

    def exactly(self, count: int) -> list[str]:
        """The remaining words. There must be `count` of them; -1: at least one."""
        if len(self.rest) != count and not (count < 0 and self.rest):
            raise Stop(WRONG_NUMBER, to_stderr=True)
        return self.rest


def cluster(words: list[str], valkey: bool = False) -> int:
    """Run `gossamer cluster`. Returns the exit status."""
    if not words or words[0] == "help" or "--help" in words[:2] or words[0] == "-h":
        print(HELP)
        return 0
    try:
        line = Words(words, valkey)
        verb = line.rest.pop(0) if line.rest else ""
        function = verb_of(verb, line)
    except Usage as error:
        print(f"Unrecognized option or bad number of args for: '{error}'", file=sys.stderr)
        return 1
    except (TargetError, Stop) as error:
        print(error, file=sys.stderr)
        return 1
    if function is None:
        print(f"Unknown --cluster subcommand: {verb}; gossamer cluster help lists them", file=sys.stderr)
        return 1
    session = Session(line.options)
    status = interruptible(lambda: run(session, function))
    session.finish()
    return status


def run(session: Session, function: Callable[[Session], int]) -> int:
    from gossamer.ops.common.client import Refused, Unreachable

    try:
        return function(session)
    except Stop as stop:
        text = str(stop)
        session.document["error"] = text.strip()
        if text and stop.to_stderr:
            session.complain(text)
        elif text:
            session.say(text)
        return stop.status
    except Refused as error:
        session.say(f"[ERR] {error.address}: {refusal(error)}")
    except Unreachable as error:
        session.complain_of(error)
    return 1


def verb_of(verb: str, line: Words) -> Callable[[Session], int] | None:
    """The function that runs a verb with its arguments. Each verb imports only what it needs."""
    if verb in ("up", "down"):
        return local_verb(verb, line)
    if verb == "join":
        return join_verb(line)
    if verb == "create":
        from gossamer.ops.cluster.create import run_create

        line.exactly(-1)
        line.options.seeds = [address for word in line.rest for address in line.place(word)]
        return run_create
    if verb in ("add-node", "forget"):
        return member_verb(verb, line)
    if verb not in ONE_CLUSTER:
        return None
    if line.destinations and not line.rest:
        line.rest = ["127.0.0.1:6379"]
    line.seed()
    return ONE_CLUSTER[verb](line)


def member_verb(verb: str, line: Words) -> Callable[[Session], int]:
    from gossamer.ops.cluster import members as cluster_members

    if verb == "add-node":
        new, existing = [line.place(word)[0] for word in line.exactly(2)]
        line.options.seeds = [new, existing]
        return cluster_members.run_add_node
    node_ids = [word for word in line.rest if len(word) == 40 and ":" not in word]
    line.rest = [word for word in line.rest if word not in node_ids]
    if not node_ids and not line.options.dead:
        raise Stop(WRONG_NUMBER, to_stderr=True)
    line.rest = line.rest or ["127.0.0.1:6379"]
    line.seed()
    return lambda session: cluster_members.run_forget(session, node_ids)


def join_verb(line: Words) -> Callable[[Session], int]:
    from gossamer.ops.cluster.agent import Joining, run_join
    from gossamer.ops.cluster.dns_lookup import Lookup
    from gossamer.ops.cluster.joining import Wanted

    line.exactly(0)
    options = line.options
    if not options.dns:
        raise Usage("--dns")
    if not line.local["shards"].isdigit() or int(line.local["shards"]) < 1:
        raise Usage("--shards")
    wanted = Wanted(int(line.local["shards"]), options.replicas, options.scales_in, options.grace_s)
    joining = Joining(Lookup(options.dns, options.resolver), wanted, options.once, options.interval_s)
    if not options.once and threading.current_thread() is threading.main_thread():
        signal.signal(
            signal.SIGTERM, lambda *_: sys.exit(0)
        )  # the first process of a container has no default
    return lambda session: run_join(session, joining)


def local_verb(verb: str, line: Words) -> Callable[[Session], int]:
    from gossamer.ops.cluster import local as cluster_local

    line.exactly(0)
    directory = Path(line.local["dir"])
    if verb == "down":
        return lambda session: cluster_local.run_down(session, directory)
    for name in ("shards", "port"):
        if not line.local[name].isdigit():
            raise Usage(f"--{name}")
    shards, port = int(line.local["shards"]), int(line.local["port"])
    return lambda session: cluster_local.run_up(session, directory, shards, port, line.local["server"])


# -- verbs that begin with one node of a cluster ------------------------------------------------------------


def verb_check(line: Words) -> Callable[[Session], int]:
    from gossamer.ops.cluster.check import run_check

    line.exactly(0)
    return run_check


def verb_info(line: Words) -> Callable[[Session], int]:
    from gossamer.ops.cluster.check import run_info

    line.exactly(0)
    return run_info


def verb_fix(line: Words) -> Callable[[Session], int]:
    from gossamer.ops.cluster.fix import run_fix

    line.exactly(0)
    return run_fix


def verb_reshard(line: Words) -> Callable[[Session], int]:
    from gossamer.ops.cluster.reshard import run_reshard

    line.exactly(0)
    return run_reshard


def verb_rebalance(line: Words) -> Callable[[Session], int]:
    from gossamer.ops.cluster.rebalance import MEASURES, run_rebalance

    line.exactly(0)
    if line.options.by not in MEASURES:
        raise Usage("--by")
    return run_rebalance


def verb_del_node(line: Words) -> Callable[[Session], int]:
    from gossamer.ops.cluster.members import run_del_node

    node_id = line.exactly(1)[0]
    return lambda session: run_del_node(session, node_id)


def verb_move(line: Words) -> Callable[[Session], int]:
    from gossamer.ops.cluster.replace_nodes import run_move

    line.exactly(0)
    if not line.destinations:
        raise Usage("--to")
    addresses = [address for word in line.destinations for address in line.place(word)]
    return lambda session: run_move(session, addresses)


def verb_rolling(line: Words) -> Callable[[Session], int]:
    from gossamer.ops.cluster.rolling import run_rolling

    line.exactly(0)
    if not line.options.restart_command:
        raise Usage("--restart-command")
    return run_rolling


def verb_call(line: Words) -> Callable[[Session], int]:
    from gossamer.ops.cluster.data import run_call

    words = line.exactly(-1)
    return lambda session: run_call(session, words)


def verb_set_timeout(line: Words) -> Callable[[Session], int]:
    from gossamer.ops.cluster.data import run_set_timeout

    text = line.exactly(1)[0]
    timeout_ms = int(text) if text.isascii() and text.isdigit() and len(text) < 12 else 0
    return lambda session: run_set_timeout(session, timeout_ms)


def verb_import(line: Words) -> Callable[[Session], int]:
    from gossamer.ops.cluster.data import run_import

    line.exactly(0)
    if not line.source:
        raise Stop("[ERR] Option '--cluster-from' is required for subcommand 'import'.", to_stderr=True)
    source = parse_address(line.source)
    return lambda session: run_import(session, source)


def verb_backup(line: Words) -> Callable[[Session], int]:
    from gossamer.ops.cluster.data import run_backup

    directory = Path(line.exactly(1)[0])
    return lambda session: run_backup(session, directory)


def verb_where(line: Words) -> Callable[[Session], int]:
    from gossamer.ops.cluster.data import run_where

    keys = line.exactly(-1)
    return lambda session: run_where(session, keys)


ONE_CLUSTER: Final[dict[str, Callable[[Words], Callable[[Session], int]]]] = {
    "check": verb_check,
    "info": verb_info,
    "fix": verb_fix,
    "reshard": verb_reshard,
    "rebalance": verb_rebalance,
    "del-node": verb_del_node,
    "rolling": verb_rolling,
    "move": verb_move,
    "call": verb_call,
    "set-timeout": verb_set_timeout,
    "import": verb_import,
    "backup": verb_backup,
    "where": verb_where,
}
