"""What is recorded comes back: the same samples, and from them the same readings."""

import json
import threading
from pathlib import Path

import pytest

from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.sampling.recording import Recorder, RecordingError, moment, read_recording
from gossamer.ops.sampling.samples import NodeSample, Sample, SystemSample
from gossamer.ops.screens.feed import replayed
from gossamer.ops.screens.readings import Readings


def samples(count: int = 5) -> list[Sample]:
    made = []
    for i in range(count):
        fields = {"total_commands_processed": str(100 * i), "run_id": "r", "used_memory": "5"}
        if i == 2:
            fields["loading"] = "1"
        node = NodeSample("10.0.0.1:6379", "s", 1, at=1000.0 + i, slots=[(0, 5)], fields=fields)
        gone = NodeSample("10.0.0.2:6379", "s", 1, "replica", problem="refused", cause=ErrorCause.REFUSED)
        made.append(Sample(1000.0 + i, [SystemSample("s", "cluster", 3)], [node, gone]))
    return made


@pytest.mark.parametrize("name", ["a.jsonl", "a.jsonl.gz"])
def test_a_recording_gives_the_samples_back(tmp_path: Path, name: str) -> None:
    path = tmp_path / name
    for half in (samples()[:3], samples()[3:]):  # a second run continues in the same file
        recorder = Recorder(path)
        for sample in half:
            recorder.write(sample)
        recorder.close()
    assert list(read_recording(path)) == samples()


def test_a_replay_has_the_readings_of_the_live_view(tmp_path: Path) -> None:
    recorder, live, replay = Recorder(tmp_path / "a"), Readings(), Readings()
    shown = []
    for sample in samples():
        recorder.write(sample)
        shown.append(live.add_sample(sample))
    recorder.close()
    assert [replay.add_sample(sample) for sample in read_recording(tmp_path / "a")] == shown
    assert shown[1].columns["cmd/s"] == 100


@pytest.mark.parametrize("name", ["a.jsonl", "a.jsonl.gz"])
def test_a_record_torn_by_a_crash_ends_the_recording(tmp_path: Path, name: str) -> None:
    path = tmp_path / name
    recorder = Recorder(path)
    for sample in samples():
        recorder.write(sample)
    recorder.close()
    path.write_bytes(path.read_bytes()[:-20])
    assert list(read_recording(path)) == samples()[: len(list(read_recording(path)))]


@pytest.mark.parametrize("name", ["a.jsonl", "a.jsonl.gz"])
def test_a_run_after_a_killed_one_is_complete(tmp_path: Path, name: str) -> None:
    path = tmp_path / name
    for cut in (1, 20, 70, 71, 72, 150):
        path.unlink(missing_ok=True)
        for number in range(3):
            recorder = Recorder(path)
            for sample in samples():
                recorder.write(sample)
            recorder.close()
            if number < 2:
                path.write_bytes(path.read_bytes()[:-cut])
        found = list(read_recording(path))
        assert found[-5:] == samples() and len(found) <= 15 and found[0] == samples()[0], cut


def test_a_recording_of_an_earlier_release_with_moving_slots_opens(tmp_path: Path) -> None:
    node = '{"address":"a:1","moving_slots":2,"fields":{"role":"master"}}'
    (tmp_path / "a").write_text(f'{{"at":1,"systems":[],"nodes":[{node}],"full":true}}\n')
    assert list(read_recording(tmp_path / "a")) == [
        Sample(1, [], [NodeSample("a:1", fields={"role": "master"})])
    ]


def test_two_runs_do_not_record_into_one_file(tmp_path: Path) -> None:
    recorder = Recorder(tmp_path / "a")
    with pytest.raises(RecordingError, match="another process"):
        Recorder(tmp_path / "a")
    recorder.close()
    Recorder(tmp_path / "a").close()


def test_a_replay_shows_what_came_after_the_clock_was_set_back(tmp_path: Path) -> None:
    recorder = Recorder(tmp_path / "a")
    for sample in samples():
        sample.at = 5000 - sample.at
        recorder.write(sample)
    recorder.close()
    assert len(list(replayed(tmp_path / "a", "", 0, threading.Event()))) == 5


def test_another_file_is_refused_by_name(tmp_path: Path) -> None:
    (tmp_path / "dump.rdb").write_bytes(b"REDIS0011")
    with pytest.raises(RecordingError, match="dump.rdb: not a recording"):
        list(read_recording(tmp_path / "dump.rdb"))
    with pytest.raises(RecordingError, match="absent"):
        list(read_recording(tmp_path / "absent"))


def test_a_time_of_day_is_the_first_one_after_the_beginning() -> None:
    begin = moment("2026-12-16T22:00", 0)
    assert moment("23:30", begin) - begin == 5400
    assert moment("03:12", begin) - begin == 5 * 3600 + 12 * 60
    assert moment("22:00:30", begin) - begin == 30
    with pytest.raises(ValueError):
        moment("soon", begin)


@pytest.mark.parametrize(
    ("problem", "cause"),
    [
        ("Connection refused", ErrorCause.REFUSED),
        ("No connection could be made because the target machine actively refused it", ErrorCause.REFUSED),
        ("no answer in time at 10.0.0.5; Connection refused at ::1", ErrorCause.TIMED_OUT),
        (
            "no answer in time during the TLS handshake; the server may not use TLS",
            ErrorCause.HANDSHAKE_TIMED_OUT,
        ),
        ("Name or service not known", ErrorCause.UNKNOWN_HOST),
        ("No route to host", ErrorCause.NO_ROUTE),
        ("the connection was closed by the server", ErrorCause.CLOSED),
        ("TLS: certificate verify failed: certificate has expired", ErrorCause.SERVER_CERTIFICATE_EXPIRED),
        ("TLS: sslv3 alert certificate expired", ErrorCause.CLIENT_CERTIFICATE_EXPIRED),
        ("login refused: WRONGPASS invalid username-password pair", ErrorCause.LOGIN),
        ("BUSY Redis is busy running a script.", ErrorCause.BUSY),
        ("ERR max number of clients reached", ErrorCause.FULL),
        ("no connection yet", ErrorCause.NOT_CONNECTED),
        ("not a reply: bad type", None),
    ],
)
def test_a_recording_of_an_earlier_release_gives_the_cause_of_its_sentence(tmp_path, problem, cause):
    node = {"address": "a:1", "problem": problem, "fields": {}}
    (tmp_path / "a").write_text(json.dumps({"at": 1, "systems": [], "nodes": [node], "full": True}))
    [sample] = read_recording(tmp_path / "a")
    assert sample.nodes[0].cause is cause


@pytest.mark.parametrize("cause", [None, ErrorCause.TUNNEL])
def test_a_recorded_cause_counts_whatever_the_sentence_says(tmp_path, cause):
    recorder = Recorder(tmp_path / "a")
    recorder.write(Sample(1, [], [NodeSample("a:1", problem="Connection refused", cause=cause)]))
    recorder.close()
    [sample] = read_recording(tmp_path / "a")
    assert sample.nodes[0].cause is cause
