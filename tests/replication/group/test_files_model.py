"""Random commands, file edits, restarts, replacements and rollbacks, against a model of docs/design/group.md.

After each step the model says who may log in on each member, and what `doctor` must name. A user is a pair: whether it
is on, and its passwords.
"""

import random
from types import SimpleNamespace

import pytest

from gossamer.ops.admin.group_files import member_files
from gossamer.ops.common.discovery import DiscoveredNode
from gossamer.ops.common.system_nodes import InspectedServer
from gossamer.ops.common.targets import Address
from gossamer.ops.diagnosis.finding import Place
from gossamer.ops.diagnosis.rules.group_file_risks import file_findings
from support.cases import seeds
from support.systems.group_files import CLOSED, GroupWithFiles

STEPS = 40
USERS = ("user:ann", "user:bob")
PASSWORDS = "1234"
SETTING = "timeout"
KEYS = (*USERS, SETTING)
FIRST = {"user:ann": (True, frozenset("1")), "user:bob": None, SETTING: 1000}


def parts(user):
    """What a user has that can be taken away."""
    return set() if user is None else {"exists", *user[1], *(["on"] if user[0] else [])}


class Model:
    def __init__(self, values):
        self.group = dict(values)
        self.time = 0
        self.known = [{key: (value, 0) for key, value in values.items()} for _ in range(3)]  # and since when
        self.taken = {}  # by key and value: when it last came from a file, and whether by an edit
        self.removals = {}  # by user and part: when an edit last removed it
        self.revoked = {key: set() for key in USERS}
        self.removed_by_file = {key: set() for key in USERS}

    def change(self, key, value, by_command):
        if key in USERS:
            removed = parts(self.group[key]) - parts(value)
            self.removed_by_file[key] |= removed & set(PASSWORDS)
            if by_command:
                self.revoked[key] |= removed | (
                    self.removed_by_file[key] if removed & set(PASSWORDS) else set()
                )
            self.revoked[key] -= parts(value)
            self.removed_by_file[key] -= parts(value)
        self.group[key] = value

    def know(self, member, file, keys=KEYS):
        self.known[member] |= {key: (file[key], self.time) for key in keys}

    def take_whole(self, file, keys):
        for key in keys:
            self.change(key, file[key], True)
            self.taken[key, file[key]] = self.time, False

    def restart(self, member, file):
        for key, (old, since) in self.known[member].items():
            if file[key] != old:
                self.edit(key, old, file[key], since)
        self.know(member, file)

    def edit(self, key, old, new, since):
        taken_at, was_edit = self.taken.get((key, new), (0, False))
        is_line = key in USERS and new is not None
        removed = parts(old) - parts(new) if is_line else set()
        if taken_at > since:  # an edit applies once; but this file may have had more to remove
            removed = {part for part in removed if was_edit and self.removals.get((key, part), 0) <= since}
            if not removed:
                return
            old = new[0] or "on" in removed, new[1] | (removed - {"on"})
        self.taken[key, new] = self.time, True
        self.removals |= {(key, part): self.time for part in removed}
        self.change(key, self.merged(key, old, new) if is_line else new, False)

    def merged(self, key, old, new):
        user, revoked = self.group[key], self.revoked[key]
        has_new_password = bool((new[1] - revoked) - parts(old) - parts(user))
        if user is None:
            is_created = has_new_password or (old is None and not parts(new) & revoked)
            return (new[0], new[1] - revoked) if is_created else None
        is_on, passwords = user
        if old is None or old[0] != new[0]:
            is_on = new[0] and (is_on or has_new_password or "on" not in revoked)
        if has_new_password:
            return is_on, new[1] - revoked
        if new[1] - parts(old) and not new[1] & passwords:  # it has changed to a revoked password
            return is_on, passwords
        return is_on, passwords - (parts(old) - new[1])


class Run:
    def __init__(self, seed, directory):
        self.random = random.Random(seed)
        self.model = Model(FIRST)
        self.files = [dict(FIRST) for _ in range(3)]
        self.versions = [dict(FIRST)]  # all that a file has had
        self.group = GroupWithFiles(directory, seed=seed)
        self.write(FIRST, range(3))

    def write(self, file, members):
        """Each time in another spelling."""
        self.versions.append(dict(file))
        for member in members:
            self.files[member] = dict(file)
            lines = [CLOSED]
            for key in filter(file.get, USERS):
                rules = ["on" if file[key][0] else "off", "~a", "~b", "+get", "+set"]
                rules += [f">{each}" for each in sorted(file[key][1])]
                lines.append(f"user {key[5:]} {' '.join(self.random.sample(rules, len(rules)))}")
            self.group.write("\n".join(lines), f"{SETTING} {file[SETTING]}", [member])

    def changed(self, key, value):
        if key == SETTING:
            return self.random.choice([each for each in (1000, 2000, 3000) if each != value])
        password = frozenset(self.random.choice(PASSWORDS))
        if value is None:
            return True, password
        return self.random.choice(
            [None, (not value[0], value[1]), (value[0], password), (value[0], value[1] ^ password)]
        )

    def some_members(self, member):
        return self.random.choice([[member], range(3), range(3)])

    def command(self, member):
        key = self.random.choice(KEYS)
        value = self.changed(key, self.model.group[key])
        if key == SETTING:
            line = f"CONFIG SET {key} {value}"
        elif value is None:
            line = f"ACL DELUSER {key[5:]}"
        else:
            passwords = " ".join(f">{each}" for each in sorted(value[1]))
            line = (
                f"ACL SETUSER {key[5:]} {'on' if value[0] else 'off'} ~a ~b +get +set resetpass {passwords}"
            )
        self.group.call(line, member=member)
        self.model.change(key, value, True)

    def edit(self, member):
        key, file = self.random.choice(KEYS), self.files[member]
        self.write(file | {key: self.changed(key, file[key])}, self.some_members(member))

    def roll_files_back(self, member):
        self.write(self.random.choice(self.versions), self.some_members(member))

    def restart(self, member):
        self.group.restart(member, crash=self.random.random() < 0.5)
        self.model.restart(member, self.files[member])

    def replace(self, member):
        self.group.replace(member)
        self.model.know(member, self.files[member])

    def acl_save(self, member):
        self.group.call("ACL SAVE", member=member)
        self.model.take_whole(self.model.group, USERS)
        for each, file in enumerate(self.files):
            file |= {key: self.model.group[key] for key in USERS}
            self.model.know(each, file, USERS)
        self.versions.append(dict(self.files[member]))

    def acl_load(self, member):
        self.group.call("ACL LOAD", member=member)
        self.group.wait(0.3)  # the member learns that it is committed
        self.model.take_whole(self.files[member], USERS)
        self.model.know(member, self.files[member], USERS)

    def roll_release_back(self, member):
        self.write(self.files[member], range(3))
        self.group.run_without_sharing()
        self.model = Model(self.files[member])

    def check(self):
        group = self.model.group
        expected = [
            f"{key[5:]} {each}"
            for key in USERS
            if "on" in parts(group[key])
            for each in sorted(group[key][1])
        ]
        assert self.group.logins(*[f"{key[5:]} {each}" for key in USERS for each in PASSWORDS]) == expected
        assert self.group.setting(SETTING) == str(group[SETTING])
        for node, file in zip(self.group.nodes, self.files, strict=True):
            address = Address("127.0.0.1", node.port)
            server = InspectedServer(
                DiscoveredNode(address), SimpleNamespace(call=node.execute, address=address)
            )
            found = file_findings(Place("group"), member_files([server])[str(server)], str(server))
            text = " ".join(each.text for each in found)
            differing = [key for key in KEYS if file[key] != group[key]]
            assert [key for key in KEYS if key in text] == differing and bool(text) == bool(differing), text


ACTIONS = {
    Run.command: 6, Run.edit: 6, Run.restart: 8, Run.roll_files_back: 2, Run.replace: 1, Run.acl_save: 1,
    Run.acl_load: 1, Run.roll_release_back: 0.5,
}  # fmt: skip


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(1, 20))
def test_the_documented_rules_say_who_logs_in_and_doctor_names_every_difference(seed, tmp_path):
    run = Run(seed, tmp_path)
    steps = [*ACTIONS, *run.random.choices([*ACTIONS], [*ACTIONS.values()], k=STEPS - len(ACTIONS))]
    with run.group:
        for action in run.random.sample(steps, len(steps)):
            member = run.random.randrange(3)
            run.model.time += 1
            action(run, member)
            print(action.__name__, member, "group", run.model.group, "files", run.files)
            run.group.settle()
            run.check()
