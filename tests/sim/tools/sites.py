"""Two sites of `gossamer standby`: what can happen to a server's keys, and applications that use both sites."""

import math
import re
import shutil

from sim.tools.changes import CHANGING, Changes
from sim.tools.systems import SERVICE, Cluster, Sentinels
from sim.tools.world import CONFIG_FILE, HOST

MAY_BE_LOST, IN_A_FILE, SERVED = range(3)  # where a key must be in the end
PROVABLE_S = 2  # the loss of a key that the standby has had for this long stops the copy


def name_of(site):
    if isinstance(site, Sentinels):
        return f"sentinel://{','.join(map(str, site.sentinels))}/{SERVICE}"
    return ",".join(map(str, site.servers))


def primaries(site):
    found = map(site.primary_of, site.shards) if isinstance(site, Cluster) else [site.primary()]
    return list(filter(None, found))


def keys_of(site):
    replies = [server.call("KEYS", "*") for server in primaries(site)]
    keys = {key.decode() for reply in replies if isinstance(reply, list) for key in reply}
    return {key for key in keys if not key.startswith("gossamer:standby:") and CHANGING not in key}


def accepts_writes(site):
    return site.call("DEL", "probe") == 0


def keep_files(server, version):
    shutil.copytree(server.directory, f"{server.directory}.{version}", dirs_exist_ok=True)


def put_back(server, version, *patterns):
    """Give a server that is down these files as `keep_files` found them."""
    for pattern in patterns:
        for path in server.directory.glob(pattern):
            path.unlink()
        for path in server.directory.with_suffix(f".{version}").glob(pattern):
            shutil.copy(path, server.directory)


def go_back(server):
    put_back(server, "old", "dump.rdb")


def forget(server):
    """It loses its mark and its protection, as with a configuration file that is replaced at every start."""
    roles = re.findall(r"^replicaof .*\n", (server.directory / CONFIG_FILE).read_text(), re.MULTILINE)
    put_back(server, "original", "dump.rdb.standby*", CONFIG_FILE)
    set_replicaof(server, "".join(roles))


def set_replicaof(server, line):
    path = server.directory / CONFIG_FILE
    path.write_text(re.sub(r"^replicaof .*\n", "", path.read_text(), flags=re.MULTILINE) + line)


def fail_over_to_absent(primary, replica):
    """The replica takes over with its old files. The primary stays down, and will return as its replica."""
    primary.kill()
    replica.kill()
    put_back(replica, "old", "dump.rdb*", CONFIG_FILE)
    set_replicaof(primary, f"replicaof {HOST} {replica.port}\n")
    replica.start()
    replica.world.until(lambda: replica.call("REPLICAOF", "NO", "ONE") == b"OK", 5, 0.01)
    set_replicaof(replica, "")


def evict(server):
    limit = ["CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", 1]
    server.call_each(
        [limit, *[["PING"]] * 20, ["CONFIG", "SET", "maxmemory-policy", "noeviction", "maxmemory", 0]]
    )


class Applications:
    """They add and delete keys in every site that lets them, and note which keys each site has.

    A key of the `chosen` site must last, unless a fault takes it away while the other site lacks it.
    Once started, they also make the `changes`.
    """

    def __init__(self, first, second):
        self.world, self.sites, self.chosen = first.world, (first, second), first
        self.needed = {}  # by key
        self.deleted = set()
        self.held = {site: {} for site in self.sites}  # by key: since when
        self.unsafe_until_s = dict.fromkeys(self.sites, -1.0)
        self.outdated = set()  # the keys that were written into a site which a promotion had replaced
        self.is_divided = False  # by a promotion
        self.both_open_until_s = 0.0
        self.unknown = None  # a site that is not protected yet, and that no application uses
        self.changes = Changes(first, second)
        self.endangered = set()  # the sites that may have lost writes
        self.count = self.events = 0
        self.is_prompted = self.is_stopped = False

    def other(self, site):
        return self.sites[site is self.sites[0]]

    def start(self):
        self.is_stopped = False
        self.thread = self.world.spawn(self.keep_writing)

    def stop(self):
        self.is_stopped = self.is_prompted = True
        self.thread.join()

    def keep_writing(self):
        while not self.is_stopped:
            self.is_prompted = False
            for site in self.write():
                self.changes.write(site)
            self.world.scheduler.wait(lambda: self.is_prompted, 1)

    def write(self):
        """Returns the sites that have accepted it."""
        events, accepted = self.events, {}
        for site in self.sites:
            self.count += 1
            key = f"key:{self.count:04}"
            if (site is not self.unknown or site is self.chosen) and site.call("APPEND", key, "x") == 1:
                accepted[site] = key
        may_both_be_open = self.world.now() < self.both_open_until_s
        if (
            len(accepted) == 2
            and not may_both_be_open
            and accepts_writes(self.sites[0])
            and events == self.events
        ):
            self.world.violate("two writable sites", f"at {self.world.now():.1f} s")
            self.both_open_until_s = math.inf
        found = {site: keys_of(site) for site in self.sites}
        if events != self.events:
            return accepted
        for site in self.sites:
            if self.world.now() > self.unsafe_until_s[site]:
                self.note(site, found[site], accepted.get(site), may_both_be_open)
        if self.count % 6 == 0 and (key := accepted.get(self.chosen)):
            self.needed[key] = None
            is_safe = self.world.now() > self.unsafe_until_s[self.chosen]
            if self.chosen.call("DEL", key) == 1 and is_safe and events == self.events:
                self.deleted.add(key)
        return accepted

    def note(self, site, keys, written, may_both_be_open):
        self.held[site] = {
            key: self.held[site].get(key, self.world.now()) for key in sorted(keys)
        } or self.held[site]
        if written and not may_both_be_open:
            self.chosen = site
        if written and site is self.chosen:
            self.needed |= {
                key: SERVED for key in sorted({written, *keys}) if self.needed.get(key, 0) is not None
            }
        elif written:
            self.needed[written] = IN_A_FILE
            if self.is_divided:
                self.outdated.add(written)

    def lower(self, key, level):
        if self.needed[key] is not None:
            self.needed[key] = min(self.needed[key], level)

    def endanger(self, site, for_s, is_restart=False, is_copied=False):
        """The site may lose keys. `is_copied`: on purpose, so that its standby loses them too."""
        self.events += 1
        self.endangered.add(site)
        now_s, elsewhere = self.world.now(), self.held[self.other(site)]
        self.unsafe_until_s[site] = max(self.unsafe_until_s[site], now_s + for_s)
        self.held[site] = {}
        self.deleted.clear()
        for key in self.needed:
            if is_copied or key not in elsewhere:
                self.lower(key, MAY_BE_LOST)
            elif site is self.chosen and (
                self.is_divided or not is_restart or elsewhere[key] > now_s - PROVABLE_S
            ):
                self.lower(key, IN_A_FILE)

    def choose(self, site):
        """The operator is about to promote it."""
        held = keys_of(site)
        self.events += 1
        self.endangered.update(self.sites)
        if site is not self.chosen:
            if held & self.outdated:
                self.world.violate("unsafe advice", "to promote the site with the older data")
            self.outdated.clear()
            self.deleted.clear()
        self.chosen, self.both_open_until_s = site, math.inf
        for key in self.needed.keys() - held:
            self.lower(key, IN_A_FILE)

    def unequal_keys(self):
        first, second = map(self.changes.contents, self.sites)
        changed = {key for (db, key), each in first.items() if each != second[db, key]}
        return changed | keys_of(self.sites[0]) ^ keys_of(self.sites[1])

    def check(self):
        active, standby = self.chosen, self.other(self.chosen)
        self.world.until(lambda: not self.unequal_keys(), 3, 0.1)
        keys = keys_of(active)
        saved = b"".join(path.read_bytes() for path in (self.world.directory / "state").rglob("*.rdb"))
        missing = {key: level for key, level in self.needed.items() if level and key not in keys}
        values = [each for site in self.sites for each in site.route([["GET", key] for key in sorted(keys)])]
        is_complete = not (self.endangered & self.changes.written or self.both_open_until_s)
        found = {
            "lost": [key for key, level in missing.items() if level == SERVED or key.encode() not in saved],
            "returned": keys & self.deleted,
            "overwritten": keys & self.outdated,
            "unequal": self.unequal_keys(),
            "doubled": [value for (value,) in values if value not in (b"x", None)],
        }
        changed = self.changes.differences(standby) | self.changes.differences(active, is_complete)
        for rule, wrong in [*found.items(), *changed.items()]:
            if wrong:
                self.world.violate(rule, f"{len(wrong)} keys, such as {min(map(str, wrong))}")
