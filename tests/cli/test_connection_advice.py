"""Recommended commands work with the TLS options and the login that the user gave."""

import json
import re
import shlex
import shutil

import pytest

from gossamer.ops.common.advice import CommandPrinter
from gossamer.ops.common.commands import cli_command
from gossamer.ops.common.targets import Access, parse_target, password_from_file
from gossamer.ops.standby.records import ANCHOR, record_key
from sim.tools.kit import KitWorld
from sim.tools.sites import PROVABLE_S
from sim.tools.systems import Replicated
from sim.tools.world import HOST, PASSWORD_FILE
from support.network.certificates import make_certificates
from support.servers import ServerProcess, free_port
from support.tools.data_path import fails, succeeds, tool
from support.tools.operator import shell_words


@pytest.mark.processes
@pytest.mark.skipif(shutil.which("openssl") is None, reason="openssl is absent")
def test_advice_for_a_server_with_tls_and_a_login(tmp_path, monkeypatch):
    monkeypatch.chdir(directory := make_certificates(tmp_path))
    at = f"127.0.0.1:{(port := free_port())}"
    arguments = ["--tls-port", str(port), "--tls-auth-clients", "no"]
    arguments += ["--tls-cert-file", f"{directory}/server.crt", "--tls-key-file", f"{directory}/server.key"]
    (directory / "pw").write_text("SEKRET")
    (directory / "targets").write_text(
        f'[main]\nseeds = ["{at}"]\ntls = true\nca-file = "ca.crt"\npassword-file = "pw"\n'
    )
    monkeypatch.setenv("GOSSAMER_TARGETS", "targets")
    with ServerProcess("gossamer", arguments) as server, server.client() as client:
        client.call("CONFIG", "SET", "requirepass", "SEKRET")
        for words in (["@main"], [f"rediss://{at}?ssl_ca_certs=ca.crt", "--password-file", "pw"]):
            client.call("CONFIG", "SET", "maxmemory", "0")
            _, output = tool("doctor", *words)
            advice = re.search(r"`gossamer (config set \S+ maxmemory SIZE[^`]*)`", output)[1]
            succeeds(*shlex.split(advice.replace("SIZE", "1.5gb")), "--yes")
            assert b"1610612736" in client.call("CONFIG", "GET", "maxmemory").raw and "SEKRET" not in output
        assert "--tls" in fails("config", "get", at, "hz")
        assert "--tls" in fails("cli", at, "ping")
        assert "--cacert" in fails("compare", f"rediss://{at}", "@main")
        assert "--allow-unsaved" in fails("config", "set", "@main", "hz", "11", "--yes")


def test_a_sentinel_with_its_own_login_accepts_the_printed_request(tmp_path):
    (file := tmp_path / "pw").write_text("of-servers")
    with KitWorld() as world:
        sentinel = world.add("w").configure(f"sentinel monitor main {HOST} 1 1", requirepass="own").start()
        access = Access(password=password_from_file(str(file)), sentinel_password="own")
        printer = CommandPrinter([parse_target(f"sentinel://{sentinel}/main", access)])
        line = printer.line(cli_command(sentinel, "SENTINEL", "RESET", "main"))
        assert world.succeed(shell_words(line, {"SENTINEL_PASSWORD": "own"})).text.strip() == "1"


def test_the_doctors_read_only_user_is_not_offered_for_a_change():
    with KitWorld() as world:
        world.require_password()
        server = world.add("s").configure(maxmemory_policy="noeviction", maxmemory=1).start()
        rules = json.loads(re.search("(?s){.*}", world.succeed("acl --json doctor").text)[0])["rules"]
        server.value("ACL", "SETUSER", "watcher", "on", f">{world.password}", *rules.split())

        def changes_advised_to(user):
            run = world.run(f"doctor {server} --user {user} --password-file {PASSWORD_FILE}")
            return re.findall(r"gossamer config set [^`\n]*", run.text)

        restricted, complete = changes_advised_to("watcher"), changes_advised_to("default")
        assert restricted and not any("--user" in line or "--password-file" in line for line in restricted)
        assert complete and all(line.endswith(f"--password-file {PASSWORD_FILE}") for line in complete)


def test_a_status_gives_the_other_site_no_password():
    with KitWorld() as world:
        world.require_password()
        login = f"--password-file {PASSWORD_FILE}"
        old, new = (Replicated(world, 0, name) for name in "ab")
        service = world.start(f"standby run {old} {new} {login}")
        assert service.wait_for_text("follows")
        world.sleep(PROVABLE_S)
        service.kill()
        world.succeed(f"standby promote {new} {login}")
        status = world.run(f"standby status {new} {login}").text
        advice = f'gossamer standby rejoin {old} "redis://:${{SECOND_PASSWORD:?}}@{new}"'
        assert f"`{advice}`" in status and f"name {old} by a URL" in status
        completed = advice.replace(str(old), f"redis://:{world.password}@{old}")
        world.succeed(shell_words(completed, {"SECOND_PASSWORD": world.password}))


def test_a_standbys_report_has_no_connection_options_and_its_status_adds_them():
    with KitWorld() as world:
        world.require_password()
        login = f"--password-file {PASSWORD_FILE}"
        active, standby = (Replicated(world, 0, name) for name in "ab")
        active.route([["SET", f"key:{number}", "x"] for number in range(9)])
        service = world.start(f"standby run {active} {standby} {login}")
        assert service.wait_for_text("follows")
        world.sleep(PROVABLE_S)
        active.servers[0].kill()
        (active.servers[0].directory / "dump.rdb").unlink(missing_ok=True)
        active.servers[0].start()
        plain = f"`gossamer standby promote {standby}`"
        advice = f"`gossamer standby promote {standby} {login}`"
        assert service.wait_for_text(advice)
        assert world.until(lambda: advice in world.run(f"standby status {standby} {login}").text, 10)
        stored = standby.call("HGET", record_key(ANCHOR), "report").decode()
        assert plain in stored and "--password-file" not in stored

        service.kill()
        forged = stored.replace(str(standby), f"{HOST}:1")
        standby.servers[0].value("REPLCONF", "WRITE-PROTECTION", "off")
        standby.servers[0].value("HSET", record_key(ANCHOR), "report", forged)
        assert f"`gossamer standby promote {HOST}:1`" in world.run(f"standby status {standby} {login}").text
