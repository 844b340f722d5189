"""An edit of the members' files applies once, by its meaning, and with all its restrictions."""

from itertools import product
from pathlib import Path

import pytest
import redis

import gossamer
from gossamer.base.clock import ManualClock
from gossamer.base.errors import CommandError
from gossamer.base.info import info_fields
from gossamer.engine.observation.info import info_text
from gossamer.ops.diagnosis.finding import CRITICAL
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, NodeSample, Sample, SystemSample
from gossamer.ops.screens.readings import Readings
from gossamer.replication.group.proposals import Proposal, Proposals, encode_proposals, outcome
from gossamer.replication.group.shared_file import SharedFile
from gossamer.replication.group.shared_state import SharedState
from gossamer.replication.group.shared_values import SharedValues
from gossamer.server.assembly import assemble_engine
from gossamer.server.storage import SystemDisk
from support.in_process.kit import call, connection_to
from support.systems.group_files import CLOSED, GroupWithFiles

RELEASED = Path(__file__).resolve().parents[2] / "data/released/group"
ALL = "~* &* +@all"


@pytest.mark.parametrize("between", ["PING", "ACL SAVE", "ACL LOAD"])
def test_a_crash_does_not_replay_the_edit_of_a_setting(tmp_path, between):
    with GroupWithFiles(tmp_path, settings="maxmemory 3gb") as group:
        first, second = group.followers()
        group.write(settings="maxmemory 1gb")
        group.restart(first)
        assert group.setting("maxmemory") == str(1 << 30)
        group.call("CONFIG SET maxmemory 2gb", between, member=second)
        group.restart(second, crash=True)
        assert group.setting("maxmemory") == str(2 << 30)
        for size in (4, 1):  # the same value in a later edit
            group.write(settings=f"maxmemory {size}gb")
            group.restart(second)
            assert group.setting("maxmemory") == str(size << 30)


def test_another_spelling_is_no_edit(tmp_path):
    lines = {
        "order": ("on >1 >2 ~a ~b &x &y +get +del", "+del +get &y &x ~b ~a >2 >1 on"),
        "covered": ("on >1 ~a* +@read", "on >1 ~a* %R~ab* +@read +get"),
        "selectors": ("on >1 (~a +get +del) (~b +get)", "on >1 (+get ~b) (+del +get ~a)"),
    }

    def users(column):
        return "\n".join([CLOSED, *[f"user {name} {each[column]}" for name, each in lines.items()]])

    with GroupWithFiles(tmp_path, users(0)) as group:
        group.call(*[f"ACL SETUSER {name} ~more +set" for name in lines])
        before = group.on_all("ACL", "LIST")
        group.write(users(1))
        group.restart(0)
        assert group.on_all("ACL", "LIST") == before
        assert not [line for line in group.nodes[0].log if "Proposing" in line]


def test_members_that_spell_a_user_differently_share_it(tmp_path):
    group = GroupWithFiles(tmp_path, f"{CLOSED}\nuser app on >1 >2 +get +set")
    group.write(f"{CLOSED}\nuser app on >2 >1 +set +get", members=[1])
    with group:
        assert b"group_shared_differing" not in group.call("INFO replication")


def test_another_spelling_neither_repeats_an_edit_nor_restores_rights(tmp_path):
    with GroupWithFiles(tmp_path, f"{CLOSED}\nuser a on >1 ~* +get\nuser b on >1 (~* +get +del)") as group:
        group.call("ACL SETUSER b clearselectors")
        group.write(f"{CLOSED}\nuser a on >1 ~* +get +del\nuser b on >1 +ping (+del +get ~*)", members=[0])
        group.restart(0)
        assert group.may_run("b", "PING") and not group.may_run("b", "DEL k")
        group.call("ACL SETUSER a +set")
        group.write(f"{CLOSED}\nuser a on >1 ~* +del +get\nuser b on >1 (~* +get +del)", members=[1])
        group.restart(1)
        assert group.may_run("a", "SET k v")


def test_no_restriction_is_lost_beside_a_part_that_the_group_refuses(tmp_path):
    # By user: its line, the changes by ACL SETUSER, the edited line, and the passwords that work afterwards.
    cases = {
        "closed": ("on nopass", ["resetpass >1", "nopass"], "on >1", "1"),
        "opened": ("on >1 >2", ["nopass"], "on >2", "2"),
        "mixed": ("on >1 >2", [">3", "<3"], "on >2 >3", "2"),
    }

    def users(column):
        return "\n".join([CLOSED, *[f"user {name} {case[column]}" for name, case in cases.items()]])

    with GroupWithFiles(tmp_path, users(0)) as group:
        group.call(*[f"ACL SETUSER {name} {rules}" for name, case in cases.items() for rules in case[1]])
        group.write(users(2))
        group.restart(0)
        logins = group.logins(*[f"{name} {password}" for name in cases for password in "123"])
        assert logins == [f"{name} {case[3]}" for name, case in cases.items()]


def test_edits_that_end_in_the_same_line_each_remove_what_their_file_had(tmp_path):
    with GroupWithFiles(tmp_path, f"{CLOSED}\nuser app on >1 ~* +@all") as group:
        group.write(f"{CLOSED}\nuser app on >1 >2 ~* +@all", members=[1])
        group.restart(1)
        group.write(f"{CLOSED}\nuser app on >1 ~* +@read")
        group.restart(0, 1)
        assert group.logins("app 1", "app 2") == ["app 1"]


@pytest.mark.parametrize(
    ("line", "logins"), [("off nopass -@all", []), ("on nopass ~* +@read", ["default pw"])]
)
def test_a_file_restricts_the_default_user_beside_requirepass(tmp_path, line, logins):
    with GroupWithFiles(tmp_path, f"user default on >pw {ALL}", "requirepass pw") as group:
        group.write(f"user default {line}")
        group.restart(0)
        assert group.logins("default pw", "default other") == logins
        assert not group.may_run("default", "SET k v")


@pytest.mark.parametrize(
    ("line", "change", "edited"),
    [
        ("user default on nopass -@all", "on", ""),
        (f"user default off >pw {ALL}", "on", f"user default off nopass {ALL}"),
        ("user default on >pw ~* &* +@read", "+@all", "user default on nopass ~* &* +@read"),
    ],
)
def test_no_edit_gives_full_access_without_a_password(tmp_path, line, change, edited):
    with GroupWithFiles(tmp_path, line) as group:
        group.call(f"ACL SETUSER default {change}")
        group.write(edited)
        group.restart(0)
        assert not (group.logins("default any") and group.may_run("default", "SET k v"))


def test_acl_save_and_acl_load_change_nothing_on_whichever_members_they_run(tmp_path):
    with GroupWithFiles(tmp_path, f"{CLOSED}\nuser bob on >1\nuser app on >1") as group:
        saver, late = group.followers()
        group.nodes[late].kill()
        group.call("ACL DELUSER bob", "ACL SETUSER app <1 >2", "ACL SETUSER new on >1", member=saver)
        saved = group.nodes[saver].execute("ACL", "LIST")
        assert group.call("ACL SAVE", "GET k", "ACL LOAD", member=saver) == b"OK"
        group.restart(late)
        assert group.on_all("ACL", "LIST") == saved
        for member in range(3):
            assert group.acl_files[member].read_bytes().splitlines() == saved
            group.call("ACL SETUSER unsaved on", "ACL LOAD", member=member)
            assert group.on_all("ACL", "LIST") == saved


def test_a_member_that_could_not_save_refuses_to_load_its_old_file(tmp_path):
    with GroupWithFiles(tmp_path, f"{CLOSED}\nuser bob on >1") as group:
        saver, other = group.followers()
        file = group.acl_files[other]
        old = file.read_text()
        file.unlink()
        file.mkdir()
        group.call("ACL DELUSER bob", "ACL SAVE", member=saver)
        file.rmdir()
        file.write_text(old)
        group.restart(other)
        with pytest.raises(redis.ResponseError, match="file has older users"):
            group.call("ACL LOAD", member=other)
        assert group.logins("bob 1") == []
        group.write(f"{CLOSED}\nuser eve on >1")
        group.call("ACL LOAD", member=other)
        assert group.logins("eve 1") == ["eve 1"]


def test_acl_save_spares_a_file_that_was_edited_while_its_member_was_down(tmp_path):
    with GroupWithFiles(tmp_path) as group:
        saver, late = group.followers()
        group.nodes[late].kill()
        group.call("ACL SAVE", member=saver)
        group.write(f"{CLOSED}\nuser new on >1", members=[late])
        group.restart(late)
        assert group.logins("new 1") == ["new 1"] and "user new on >1" in group.acl_files[late].read_text()


def test_an_upgrade_after_a_rollback_keeps_the_users_that_were_in_effect(tmp_path):
    with GroupWithFiles(tmp_path, f"{CLOSED}\nuser app on >1") as group:
        group.call("ACL SETUSER app <1 >2")
        group.run_without_sharing()
        assert group.logins("app 1", "app 2") == ["app 1"]


def test_no_stop_or_crash_makes_a_member_discard_the_shared_state(tmp_path):
    with GroupWithFiles(tmp_path) as group:
        for crash in (False, True, False):
            primary = group.nodes.index(group.group.primary)
            group.restart(primary, crash=crash)
            assert not [line for line in group.nodes[primary].log if "Discarding" in line]


def test_the_restart_of_a_converted_server_with_unedited_files_changes_nothing(tmp_path):
    with GroupWithFiles(tmp_path) as group:
        member = group.followers()[0]
        node = group.nodes[member]
        group.call("ACL SETUSER app on >1")
        node.execute("CONFIG", "SET", "group-members", "")
        node.execute("CONFIG", "SET", "group-members", group.group.options["group_members"])
        group.settle()
        group.restart(member)
        assert group.logins("app 1") == ["app 1"]


def test_only_an_administrator_asks_for_the_files_or_declares_one_applied(tmp_path):
    with GroupWithFiles(tmp_path, f"{CLOSED}\nuser app on >1 +info +replconf") as group:
        connection = connection_to(group.group.primary, "app", "1")
        assert call(connection, "INFO", "group-files") == b""
        assert b"group_files" not in group.call("INFO everything")
        with pytest.raises(redis.exceptions.NoPermissionError):
            call(connection, "REPLCONF", "group-file", "applied")
        with pytest.raises(CommandError, match="not the primary"):
            group.group.replicas[0].execute("REPLCONF", "group-file", "applied")


def test_a_shared_file_of_release_0_5_0_keeps_its_edits_and_removals():
    """Its member had deleted `gone`, limited `app`, taken an edit of `maxmemory`, and has an open edit of `new`."""
    engine = assemble_engine(ManualClock())
    values, state = SharedValues(engine), SharedState()
    file = SharedFile(SystemDisk(), str(RELEASED / "0.5.0.quorum-shared"), engine.backends.log, state)
    file.load()
    proposals = Proposals(file, values)
    assert not file.expects_mark and list(proposals.untaken()) == [b"user:new"]
    assert proposals.history.remainder(b"setting:maxmemory", Proposal(b"=%d" % (1 << 30), 1, b"=0")) is None
    old = proposals.configured
    edits = {key: Proposal(old[key], state.version.number, b"") for key in (b"user:gone", b"user:app")}
    merged = outcome(values, state.entries, edits | proposals.open)
    values.write(list(merged), state.entries | merged)
    users = engine.acl.users
    assert sorted(users) == [b"app", b"default", b"new"] and users[b"new"].accepts(b"1")
    assert users[b"app"].may_run(b"get") and not users[b"app"].may_run(b"set")
    assert encode_proposals(proposals.open) == file.own[b"proposals"]  # also the form of an OFFER message


def test_a_handover_raises_no_alert_but_a_lost_majority_does():
    with gossamer.Group(real_time=False, seed=1) as group:
        raised = set()

        def sample(node):
            fields = info_fields(info_text(node.running().server.engine, [b"INFO", b"replication"]).decode())
            role = PRIMARY if fields["role"] == "master" else REPLICA
            nodes = [NodeSample(f"127.0.0.1:{node.port}", "group", 1, role, fields=fields)]
            found = Readings().add_sample(Sample(1.0, [SystemSample("group", "replication")], nodes)).alerts
            raised.update(each.kind for each in found if each.severity == CRITICAL)

        for node in group.nodes:
            loop = node.running().server.loop
            loop.after_replies = lambda flush=loop.after_replies, node=node: (flush(), sample(node))
        for _ in range(2):
            former = group.primary
            assert call(connection_to(former), "FAILOVER") == b"OK"
            group.wait_for(lambda former=former: not former.is_primary)
            group.wait_until_ok()
        assert not raised
        group.partition(group.replicas[0])
        group.wait_for(lambda: raised == {"quorum-isolated"})


LINES = [
    "on >1 ~a +get",
    "on >2 ~a +get",
    "on >1 >2 ~a +get",
    "off >1 ~a +get",
    "on >1 ~b +set",
    "on nopass ~a +get",
]


@pytest.mark.parametrize("is_first_taken", [False, True])
def test_a_second_edit_takes_effect_whether_or_not_the_group_took_the_first(is_first_taken):
    """A member that stops just after an edit does not know. A rollback must not leave the user without a password."""
    engine = assemble_engine(ManualClock())
    values, key = SharedValues(engine), b"user:app"
    lines = [b"", *[b" " + values.parse_user(b"app", each.encode()).text() for each in LINES]]
    for first, second, third in product(lines, repeat=3):
        if second in (first, third):
            continue
        proposals = Proposals(SharedFile(SystemDisk(), "unused", engine.backends.log, SharedState()), values)
        proposals.open[key] = Proposal(second, 1, first)
        edit = Proposal(third, 1, proposals.base_of_edit(key, second, third))
        merged = outcome(values, {key: second if is_first_taken else first}, {key: edit})[key]
        assert values.meaning(key, merged) == values.meaning(key, third), (first, second, third, merged)


def test_two_files_that_keep_different_passwords_leave_the_user_one(tmp_path):
    with GroupWithFiles(tmp_path, f"{CLOSED}\nuser app on >1 >2 {ALL}") as group:
        for member, password in zip(group.followers(), "21", strict=True):
            group.write(f"{CLOSED}\nuser app on >{password} {ALL}", members=[member])
            group.restart(member)
            assert group.logins("app 1", "app 2") == [f"app {password}"]


@pytest.mark.parametrize("revocation", ["-set", "off", "resetkeys ~k", ""])
def test_a_user_that_is_removed_and_put_back_does_not_regain_what_a_command_took(tmp_path, revocation):
    users = f"{CLOSED}\nuser app on >1 {ALL}"
    with GroupWithFiles(tmp_path, users) as group:
        member = group.followers()[0]
        group.call(f"ACL SETUSER app {revocation}".strip())
        for text in (CLOSED, users):
            group.write(text)
            group.restart(member)
        assert group.logins("app 1") == ([] if revocation else ["app 1"])
        group.write(users.replace("app on >1", "app on >2"))
        group.restart(member)
        assert group.logins("app 1", "app 2") == ["app 2"]
