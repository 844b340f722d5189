"""`config apply`, and what `doctor` and `config diff` say about the files of a group's members."""

import json

import pytest

import gossamer
from gossamer.engine.access.users import hashed
from gossamer.modules.catalog import SEARCH
from support.systems.group_files import ADMIN, CLOSED, GroupWithFiles
from support.tools.manager import run_tool

USERS = f"{CLOSED}\nuser app on >first-secret ~app:* +get +set"


@pytest.fixture
def group(tmp_path, monkeypatch):
    monkeypatch.setattr("gossamer.ops.doctor.examination.SAMPLE_INTERVAL_S", 0.05)
    with GroupWithFiles(tmp_path, USERS, real_time=True) as started:
        assert started.group.url
        yield started


def tool(group, line, login="admin:admin", answers=""):
    """The exit status, the JSON document and the other output, in which no secret may be."""
    target = f"redis://{login}@127.0.0.1:{group.group.replicas[0].port}"
    status, document, text = run_tool([*line.replace("TARGET", target).split(), "--json"], answers)
    assert "secret" not in document + text and hashed(b"first-secret").decode() not in document + text
    return status, json.loads(document), text


def findings(group):
    found = tool(group, "doctor TARGET")[1]["findings"]
    return {each["kind"]: each for each in found if each["kind"].startswith(("files-", "masterauth"))}


def test_doctor_and_diff_name_what_differs_from_the_files_as_they_are_now(group):
    assert findings(group) == {}
    group.call("CONFIG SET maxmemory-policy allkeys-lru")
    assert findings(group)["files-differ"]["severity"] == "notice"
    group.call("ACL SETUSER bob on >other-secret")
    group.write(USERS.replace("first", "second"), "requirepass third-secret")
    found = findings(group)["files-differ"]
    assert found["severity"] == "warning" and len(found["where"].split()) == 3
    assert found["text"].endswith(
        "maxmemory-policy, requirepass (edited since its start), user:app (edited since its start), "
        "user:bob (not in the files)"
    )
    status, document, _ = tool(group, "config diff TARGET")
    assert status == 3
    assert (
        list(document["files"].values()) == [["maxmemory-policy", "requirepass", "user:app", "user:bob"]] * 3
    )

    group.call(
        "ACL SETUSER admin >new-secret", "ACL SETUSER tool on >pw ~* &* +@all", "ACL SETUSER admin <admin"
    )
    group.write(settings="requirepass 'fourth-secret", members=[0])
    kinds = {each["kind"]: each["where"] for each in tool(group, "doctor TARGET", "tool:pw")[1]["findings"]}
    assert kinds["files-unreadable"] == f"127.0.0.1:{group.nodes[0].port}"
    assert len(kinds["masterauth"].split()) == 2


def test_members_without_files_differ_only_in_what_their_command_lines_name():
    with gossamer.Group(timeout=500) as group:
        group.client().acl_setuser("app", enabled=True)
        status, text, _ = run_tool(["config", "diff", group.url])
        assert status == 0 and "on members that have no files: user:app" in text
        group.client().config_set("timeout", 600)
        status, text, _ = run_tool(["config", "diff", group.url])
        assert status == 3 and "\n  timeout  " in text


def test_apply_makes_the_group_equal_to_the_file_once(group, tmp_path):
    group.call(
        "ACL SETUSER app <first-secret >second-secret -set +del", "ACL SETUSER bob on >other-secret ~* +get",
        "CONFIG SET timeout 900", "FT.CONFIG SET MAXEXPANSIONS 7",
    )  # fmt: skip
    group.write(f"{USERS}\nuser new on nopass (~a +get)", "maxmemory 1gb\nrequirepass third-secret")
    file = tmp_path / "server.conf"
    file.write_text("port 1\ndir /only/on/the/servers\nlogfile log\ninclude 0.conf\naclfile 0.acl\n")
    before = group.on_all("ACL", "LIST")
    status, plan, _ = tool(group, f"config apply TARGET {file} --dry-run")
    assert status == 0 and tool(group, f"config apply TARGET {file}", answers="no\n")[0] == 1
    assert group.on_all("ACL", "LIST") == before
    assert list(plan["settings"]) == ["maxmemory", "requirepass", "search-max-prefix-expansions", "timeout"]
    assert plan["users"] == {
        "app": {
            "action": "changed",
            "gains": ["a password", "the commands set"],
            "loses": ["a password", "the commands del"],
        },
        "bob": {
            "action": "deleted",
            "gains": [],
            "loses": ["login", "the commands get", "the keys ~*"],
        },
        "new": {
            "action": "created",
            "gains": ["login without a password", "the selector (~a resetchannels -@all +get)"],
            "loses": [],
        },
    }

    assert tool(group, f"config apply TARGET {file} --yes")[0] == 0
    logins = ["app first-secret", "default default", "new any"]
    assert group.logins(*logins, "app second-secret", "bob other-secret", "default third-secret") == logins
    assert (group.setting("timeout"), group.setting("maxmemory"), findings(group)) == ("0", str(1 << 30), {})
    assert "No change" in tool(group, f"config apply TARGET {file}")[2]

    group.call("CONFIG SET maxmemory 2gb")
    group.restart(group.followers()[0], crash=True)
    assert group.setting("maxmemory") == str(2 << 30)


def test_a_file_of_users_leaves_the_settings_alone_whatever_its_name(group, tmp_path):
    group.call("CONFIG SET maxmemory 1gb")
    for name, rule in (("users.txt", ">it's"), ("users.conf", '">it\'s"'), ("users", '">it\'s"')):
        (tmp_path / name).write_text(f"# ours\n{ADMIN}\n{CLOSED}\nuser {name} on {rule} ~app:* +@read\n")
        status, _, text = tool(group, f"config apply TARGET {tmp_path / name} --yes")
        assert (status, group.setting("maxmemory")) == (0, str(1 << 30)), text
        assert group.logins(f"{name} it's")
        assert "~app:* -@all +@read" in text and "writing" not in text


def test_apply_names_invisible_spaces_and_the_lines_that_it_ignores(group, tmp_path):
    file = tmp_path / "users.acl"
    for rules, expected in (("on\xa0~*", 1), ("+get\xa0>secret", 1), (">secret\xa0~*", 0)):
        file.write_text(f"user app {rules}\n{ADMIN}\n{CLOSED}\n", "utf-8")
        status, document, text = tool(group, f"config apply TARGET {file} --dry-run")
        assert status == expected and "ine 1: The line has a non-breaking" in text + str(document)
    file = tmp_path / "server.conf"
    file.write_text(f"{ADMIN}\n{USERS}\nloglevel debug\ndatabases 16\nport {group.nodes[0].port}\n")
    _, document, text = tool(group, f"config apply TARGET {file} --dry-run")
    assert document["ignored"] == ["loglevel"] and "has its own: loglevel." in text


def test_apply_evicts_keys_only_with_consent(group):
    group.call("SET k v")
    group.write(USERS, "maxmemory 200\nmaxmemory-policy allkeys-lru")
    line = f"config apply TARGET {group.conf_files[0]} --aclfile {group.acl_files[0]} --yes"
    status, document, _ = tool(group, line)
    assert (status, [each["evicted_keys"] for each in document["evictions"]]) == (1, [1])
    assert group.setting("maxmemory") == "0" and group.call("DBSIZE") == 1
    status, _, text = tool(group, f"{line} --allow-eviction")
    assert (status, group.setting("maxmemory")) == (0, "200"), text


def test_apply_works_on_a_full_group_and_may_delete_its_own_user(group, tmp_path):
    group.call("ACL SETUSER tool on >pw ~* &* +@all", "CONFIG SET maxmemory 1")
    assert tool(group, f"config apply TARGET {group.acl_files[0]} --yes", "tool:pw")[0] == 0
    assert group.logins("tool pw") == [] and group.setting("maxmemory") == "1"  # an ACL file has no settings
    file = tmp_path / "server.conf"
    file.write_text("aclfile /only/on/the/servers.acl\n")
    assert tool(group, f"config apply TARGET {file} --aclfile {group.acl_files[0]} --yes")[0] == 0
    assert group.call("SET k v") == b"OK"


def test_apply_refuses_a_file_that_it_cannot_use_or_check_or_that_opens_the_group(group, tmp_path):
    file, before = tmp_path / "server.conf", group.on_all("ACL", "LIST")
    for text, reason in {
        "# nothing\n": "has no directive and no user",
        "maxmemory 1gb\nrequirepass 'first-secret\n": "line 2: Unbalanced quotes",
        "user app on first-secret\n": "line 1: the user app",
        "maxmemroy 1gb\n": "did you mean 'maxmemory'?",
        "maxmemory 1gb # enough\n": "A comment cannot follow",
        "requirepass=secret\n": "not with '='",
        "requirepass\xa0secret\n": "non-breaking",
        "user app on\xa0>first-secret\n": "non-breaking",
        "aclfile missing.acl\n": "cannot read missing.acl",
        f"{ADMIN}\n": "full access without a password",
        f"user default on #{hashed(b'pw').decode()} ~* &* +@all\n": "Log in as an administrator that the file keeps",
    }.items():
        file.write_text(text, "utf-8")
        status, document, _ = tool(group, f"config apply TARGET {file} --yes")
        assert status == 1 and reason in document["error"]
    assert group.on_all("ACL", "LIST") == before
    file.write_text(f"{ADMIN}\n")
    assert tool(group, f"config apply TARGET {file} --yes --remove-password")[0] == 0
    assert group.logins("default any") == ["default any"]
    group.group.replicas[1].kill()
    assert "does not answer" in tool(group, f"config apply TARGET {file} --yes")[1]["error"]
    with gossamer.Server() as single:
        assert "no group" in run_tool(["config", "apply", single.url, str(file)])[2]


def test_apply_fails_if_a_member_does_not_get_the_change(group, tmp_path):
    lagging = group.group.replicas[1]
    lagging.running().server.replication.quorum.group.sharing.copy.values.write = lambda *_: None
    group.write(CLOSED)
    status, document, _ = tool(group, f"config apply TARGET {group.acl_files[0]} --yes --wait 100ms")
    assert (status, document["error"]) == (
        1,
        f"127.0.0.1:{lagging.port} differs from the file in user:app",
    )


def test_apply_works_on_members_without_the_libraries_of_search(group, tmp_path, monkeypatch):
    for command in SEARCH.commands:
        monkeypatch.setattr(command.handler, "missing", "Stemmer")
        monkeypatch.setattr(command.handler, "loaded", None)
    group.write(USERS, "maxmemory 1gb")
    file = tmp_path / "server.conf"
    file.write_text("include 0.conf\naclfile 0.acl\n")
    status, _, text = tool(group, f"config apply TARGET {file} --yes")
    assert status == 0, text
    assert group.setting("maxmemory") == str(1 << 30)
