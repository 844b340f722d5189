"""A resumed restore continues where the last run stopped, while the application uses the keys."""

import re
import shlex

import pytest

from gossamer.ops.data import reader
from gossamer.ops.data.dataset import MARKER
from gossamer.ops.restore import checkpoints
from support.servers import ServerProcess
from support.tools.data_path import AT_ONCE, at, data, do, fails, succeeds

JOBS = [f"job:{number}" for number in range(3000)]


def set_all(server, keys, value):
    do(server, ["MSET", *(word for key in keys for word in (key, value))])


@pytest.fixture
def scene(simulated, tmp_path, monkeypatch):
    monkeypatch.setattr(reader, "BATCH_BYTES", 4000)
    with ServerProcess("gossamer", AT_ONCE) as source, ServerProcess("gossamer") as target:
        set_all(source, JOBS, "backup")
        succeeds("backup", source, store := tmp_path / "store")
        yield Scene(simulated, source, store, target, monkeypatch)


class Scene:
    def __init__(self, world, source, store, target, monkeypatch):
        self.world, self.source, self.store, self.target = world, source, store, target
        self.monkeypatch = monkeypatch
        self.words = ["restore", str(store), at(target)]

    def stop(self, way, *options):
        """Ctrl-C arrives with the second batch of keys. A kill follows the checkpoint after that batch."""
        batches = []

        def before_request(sock, request):
            if b"\r\nSET\r\n" in request and MARKER not in request:
                batches.append(request)
                if way == "Ctrl-C" and len(batches) == 2:
                    sock.process.signal("SIGINT")
            elif way == "kill" and MARKER in request and len(batches) == 2:
                sock.after_send = sock.process.kill

        with self.monkeypatch.context() as patch:
            if way == "kill":
                patch.setattr(checkpoints, "INTERVAL_MIN_S", 0)
                patch.setattr(checkpoints, "INTERVAL_MAX_S", 0)
            self.world.before_request.append(before_request)
            run = self.world.run([*self.words, *options])
            self.world.before_request.remove(before_request)
        assert run.status != 0, run.text
        return run.text

    def restored(self):
        values = do(self.target, ["MGET", *JOBS])
        keys = [key for key, value in zip(JOBS, values, strict=True) if value == b"backup"]
        assert 0 < len(keys) < len(JOBS)
        return keys

    def use_restored_keys(self):
        """Workers finish all restored jobs but one, which they change. Returns the data that must result."""
        changed, *finished = self.restored()
        do(self.target, ["DEL", *finished], ["SET", changed, "client"])
        left = {(0, key.encode()): (b"backup", False) for key in set(JOBS) - set(finished)}
        return left | {(0, changed.encode()): (b"client", False)}


@pytest.mark.parametrize("way", ["Ctrl-C", "kill"])
@pytest.mark.parametrize(
    "options", ["", "--if-empty", "--keys job:*", "--db 0", "--slots 0-16383", "--replace"]
)
def test_a_resumed_run_revives_and_reverts_nothing(scene, way, options):
    assert "workers" not in scene.stop(way, *options.split())
    wanted = scene.use_restored_keys()
    assert "lost" not in succeeds(*scene.words, *options.split())
    assert data(scene.target) == wanted


def test_the_same_holds_for_an_unchanged_file(scene, tmp_path):
    succeeds("restore", scene.source, path := tmp_path / "copy.rdb")
    scene.words[1] = str(path)
    scene.stop("Ctrl-C")
    wanted = scene.use_restored_keys()
    succeeds(*scene.words)
    assert data(scene.target) == wanted


@pytest.mark.parametrize("options", [[], ["--db", "0"]])
def test_all_keys_finish_a_killed_restore_with_its_backup(scene, options):
    scene.stop("kill", *options)
    wanted = scene.use_restored_keys()
    do(scene.source, "SET newer 1")
    succeeds("backup", scene.source, scene.store)
    succeeds(*scene.words, *options, "--keys", "*")
    assert "nothing to do" in succeeds(*scene.words, "--if-empty")
    assert data(scene.target) == wanted


def test_a_restore_of_all_databases_removes_the_marker_in_another_database(scene):
    do(scene.source, "SWAPDB 0 1")
    succeeds("backup", scene.source, scene.store)
    scene.stop("kill", "--db", "1")
    succeeds(*scene.words, "--keys", "*")
    assert data(scene.target) == data(scene.source)


def test_after_a_restart_the_missing_keys_are_written_again(scene):
    scene.stop("kill")
    changed, *lost = scene.restored()
    do(scene.target, ["DEL", *lost], ["SET", changed, "client"], "SAVE")
    scene.target.crash()
    scene.target.start()
    assert "may have lost keys" in fails(*scene.words)
    assert data(scene.target) == data(scene.source) | {(0, changed.encode()): (b"client", False)}


def test_the_conflicts_of_the_first_run_are_reported_by_the_last(scene):
    set_all(scene.target, JOBS[::10], "client")
    scene.stop("kill", "--keys", "*")
    finished = scene.restored()
    do(scene.target, ["DEL", *finished])
    output = fails(*scene.words, "--keys", "*")
    assert "conflict: 300 keys" in output
    assert "lost" not in output
    follow(output)
    assert data(scene.target) == {(0, key.encode()): (b"backup", False) for key in set(JOBS) - set(finished)}


def test_no_checkpoint_passes_a_key_that_the_target_has_refused(scene):
    documents = [f"document:{number}" for number in range(200)]
    do(scene.source, *(["JSON.SET", key, "$", "{}"] for key in documents))
    succeeds("backup", scene.source, scene.store)
    do(scene.target, "ACL SETUSER default -restore")  # only strings can be written without it
    scene.stop("Ctrl-C")
    assert scene.restored()
    do(scene.target, "ACL SETUSER default +restore")
    succeeds(*scene.words)
    assert do(scene.target, ["EXISTS", *documents]) == len(documents)


def follow(output):
    [line] = re.findall("run: (gossamer .*)", output)
    for command in line.split(" && "):
        succeeds(*shlex.split(command)[1:])


@pytest.mark.parametrize(
    ("way", "option"), [("kill", "--replace"), ("Ctrl-C", "--replace"), ("Ctrl-C", "--exact")]
)
def test_the_last_undo_command_covers_all_runs(scene, way, option):
    set_all(scene.target, JOBS, "client")
    before = data(scene.target)
    scene.stop(way, option)
    assert scene.restored()
    output = succeeds(*scene.words, option)
    assert data(scene.target) == data(scene.source)
    follow(output)
    assert data(scene.target) == before


def test_the_advice_after_an_interrupted_copy_of_a_live_source_keeps_what_clients_wrote(scene):
    scene.words[1] = at(scene.source)
    advice = scene.stop("Ctrl-C")
    assert "stop the workers" in advice
    scene.words += shlex.split(
        advice.partition("to keep those of clients, run it with")[2].partition(". ")[0]
    )
    do(scene.target, ["SET", changed := scene.restored()[0], "client"], "SET own client")
    wanted = data(scene.source) | {(0, key.encode()): (b"client", False) for key in (changed, "own")}
    output = fails(*scene.words)
    assert "in the source: own" in output and f"another value: {changed}" in output
    assert data(scene.target) == wanted


def test_a_resumed_copy_of_a_live_source_updates_its_keys_and_lists_the_others(scene):
    scene.words[1] = at(scene.source)
    scene.stop("Ctrl-C")
    do(scene.source, ["SET", scene.restored()[0], "newer"])
    do(scene.target, "SET own client")
    assert "in the source: own. " in (output := fails(*scene.words))
    succeeds(*scene.words, *shlex.split(output.split("again with")[-1]))
    assert data(scene.target) == data(scene.source) | {(0, b"own"): (b"client", False)}
