"""Runbooks for redis-trib.rb, redis-stat and rdbtools run unchanged under these names."""

import json

import pytest

import gossamer
from gossamer.cli import main
from rdb.old_files import old_file
from sim.tools.kit import KitWorld
from sim.tools.systems import Cluster, own_row, table_of


@pytest.fixture(autouse=True)
def titles(monkeypatch):
    """The process titles that were set, in place of that of pytest."""
    seen = []
    monkeypatch.setattr(main, "set_title", seen.append)
    return seen


def run(line):
    program, *words = line.split()
    return main.run_as_link(f"/usr/local/bin/{program}", words)


@pytest.mark.slow
def test_a_runbook_uses_every_subcommand_of_redis_trib(monkeypatch):
    monkeypatch.setattr(
        "sim.tools.processes.dispatch", lambda words: main.run_as_link("redis-trib.rb", words)
    )
    with KitWorld() as world:
        cluster = Cluster(world, (), 0)
        *nodes, spare = [cluster.add_spare(f"n{number}") for number in range(7)]
        first, second = nodes[:2]
        create = f"create --replicas 1 {' '.join(map(str, nodes))}"
        assert world.run(create, "no\n").status == 1 and len(table_of(first)) == 1
        assert "[OK] All 16384 slots covered." in world.succeed(create, "yes\n").text

        source = world.add("source").configure().start()
        source.call("SET", "b", "value")  # in a slot of the first node
        world.succeed(f"import --from {source} --copy --replace {first}")
        assert first.call("GET", "b") == source.call("GET", "b") == b"value"
        assert f"{first}: 1\n" in world.succeed(f"call {first} dbsize").text
        assert "[OK] 1 keys in 3 masters." in world.succeed(f"INFO {first}").text

        slots = own_row(second).slot_count
        limits = "--timeout 5000 --pipeline 20"
        world.succeed(f"reshard --from {first.id} --to {second.id} --slots 2 --yes {limits} {first}")
        world.succeed(f"reshard {first}", f"2\n{second.id}\nall\nyes\n")
        weights = f"--weight {first.id[:8]}=1 --weight {second.id[:8]}=1.0 --auto-weights --use-empty-masters"
        world.succeed(f"rebalance {weights} --threshold 0.01 --simulate --verbose {first}")
        assert own_row(second).slot_count == slots + 4
        world.succeed(f"rebalance {weights} --threshold 0.01 {limits} {first}")
        assert own_row(second).slot_count in (5461, 5462)

        first.call("CLUSTER", "SETSLOT", 100, "MIGRATING", second.id)
        assert world.run(f"check {first}").status == 1
        world.succeed(f"fix --timeout 5000 {first}", "yes\n")
        world.succeed(f"check {first}")
        world.succeed(f"set-timeout {first} 7000")
        assert second.call("CONFIG", "GET", "cluster-node-timeout")[1] == b"7000"

        world.succeed(f"add-node --slave --master-id {second.id} {spare} {first}")
        assert spare.call("ROLE")[2] == second.port
        assert world.run(f"del-node {first} {second.id}").status == 1 and second.is_running
        world.succeed(f"del-node --dry-run {first} {spare.id}")
        assert spare.is_running
        world.succeed(f"del-node {first} {spare.id.upper()}")
        assert len(table_of(first)) == 6 and world.until(lambda: not spare.is_running)


@pytest.mark.parametrize(
    "login", ["-v {} -a -secret", "--verb --au=-secret -h {}", "{}/-secret", "{} -va-secret"]
)
def test_redis_stat_takes_its_arguments_and_hides_the_password(login, tmp_path, titles, capsys):
    with gossamer.Server(requirepass="-secret") as server:
        words = login.format(f"127.0.0.1:{server.port}")
        assert run(f"redis-stat {words} --style=ASCII --no-c --csv {tmp_path}/out.csv 0.01 2") == 0
    output, errors = capsys.readouterr()
    assert output and output.isascii() and not errors
    assert len((tmp_path / "out.csv").read_text().splitlines()) == 3
    assert titles[0].startswith("redis-stat ") and "secret" not in titles[0]


@pytest.mark.parametrize("line", ["redis-trib.rb check -a secret", "rdb --pass secret"])
def test_the_other_names_hide_a_password_too(line, titles):
    assert run(line) != 0
    assert titles == [f"{line.partition(' -')[0]} ..."]


def test_rdb_takes_the_abbreviations_of_rdbtools(tmp_path):
    dump = old_file(tmp_path, "databases")
    assert run(f"rdb --comm json --d=2 --k thi.* --esc utf8 --fi {tmp_path}/out {dump}") == 0
    assert [key for database in json.loads((tmp_path / "out").read_text()) for key in database] == ["third"]


@pytest.mark.parametrize("name", ["redis-trib.rb", "redis-trib", "redis-stat", "rdb"])
def test_the_version_names_the_program(name, capsys):
    assert run(f"{name} --version") == 0
    assert capsys.readouterr().out == f"{name} (gossamer {gossamer.__version__})\n"
