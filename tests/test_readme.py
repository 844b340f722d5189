"""The README's examples run, and its figures are those of the benchmarks' CSV files."""

import csv
import re
import subprocess
import sys
from pathlib import Path
from statistics import geometric_mean, median

import pytest

from bench.footprint import beside_better_peer
from campaigns import record
from campaigns.catalog import PROOF
from gossamer import __version__
from support.released_sources import RELEASED_COMMITS
from support.servers import ServerProcess, server_environment

pytestmark = pytest.mark.sources

ROOT = Path(__file__).resolve().parent.parent
README = (ROOT / "README.md").read_text(encoding="utf-8")
CLIENT, TEST = re.findall(r"(?ms)^```python\n(.*?)^```$", README)
FILES = ("production-1", "production-16", "further", "footprint", "group", "misses-traces")


def rows_of(name):
    return list(
        csv.DictReader((ROOT / f"docs/benchmarks/{name}.csv").read_text(encoding="utf-8").splitlines())
    )


def mean_and_range(mean, ratios, what):
    return (
        f"**{mean:.2f}x**, the mean of {len(ratios)} {what} (from {min(ratios):.2f}x to {max(ratios):.2f}x)"
    )


def speed(pipeline):
    """The benchmarks' page has the mean of the exact ratios. The CSV file has them rounded."""
    page = (ROOT / "docs/benchmarks.md").read_text(encoding="utf-8")
    mean = float(re.search(rf"Pipeline {pipeline}\. Geometric mean \*\*(.*?)\*\*", page)[1])
    ratios = [float(row["ratio"]) for row in rows_of(f"production-{pipeline}")]
    assert mean == pytest.approx(geometric_mean(ratios), abs=0.01)
    return mean_and_range(mean, ratios, "workloads")


def group_row(what, reference):
    (row,) = [
        row for row in rows_of("group") if row["what"] == what and row["reference"].startswith(reference)
    ]
    return row


def expected_table():
    writes = [group_row("confirmed SET", name)["result"].split()[0] for name in ("Redis", "etcd")]
    failover = group_row("failover after kill -9", "etcd")
    ours, etcd = (failover[column].partition(" (")[0] for column in ("group", "its figure"))
    *traces, _ = rows_of("misses-traces")
    misses = [
        float(cell.split()[0])
        for row in traces
        for name, cell in row.items()
        if name.startswith(("equal", "mixed"))
    ]
    further = [float(row["ratio"]) for row in rows_of("further")]
    etcd_release = re.search(r"etcd \d+\.\d+", failover["measured with"])[0]
    memory = beside_better_peer([row["bytes per key"] for row in rows_of("footprint")])
    return [
        ("Requests per CPU second, without pipelining", speed(1)),
        ("The same with 16 commands per pipeline", speed(16)),
        (
            "The same for less common ones, such as new scripts",
            mean_and_range(geometric_mean(further), further, "workloads"),
        ),
        (
            "Memory per key (lower is better)",
            f"{mean_and_range(geometric_mean(memory), memory, 'data sets')}; the median is {median(memory):.2f}x",
        ),
        (
            "Acknowledged writes per second in a [group of three](docs/guides/high-availability.md)",
            f"**{writes[0]}** those of Redis with `WAITAOF`, and {writes[1]} those of {etcd_release}",
        ),
        ("Failover of that group after a crash", f"**{ours}**; etcd needs {etcd}"),
        (
            "Cache misses with its [own eviction policy](docs/guides/memory.md#choose-what-happens-at-the-limit) "
            "(lower is better)",
            f"{mean_and_range(geometric_mean(misses), misses, 'cases')}, but on the traces with which it was developed",
        ),
    ]


def test_the_table_has_the_figures_of_the_csv_files():
    section = README.partition("## Speed and memory")[2].partition("\n## ")[0]
    assert re.findall(r"(?m)^\| (.*) \| (.*) \|$", section)[1:] == expected_table()


@pytest.mark.parametrize("name", FILES)
def test_the_figures_were_measured_as_the_readme_says(name):
    (measured_with,) = {row["measured with"] for row in rows_of(name)}
    release = re.search(r"Gossamer (\S+) \(compiled.*Redis 8\.8\..*, 2 cores", measured_with)[1]
    assert release == (__version__ if name == "group" else next(iter(RELEASED_COMMITS)))
    assert name == "group" or "Valkey 9.1." in measured_with


def test_the_readme_admits_an_incomplete_proof():
    passed = {name for name, row in record.read().items() if row.result == record.PASSED}
    assert (
        passed == set(PROOF) or "**This release has not yet passed all its [long fault campaigns]" in README
    )


@pytest.mark.processes
def test_the_client_prints_what_its_comment_says():
    with ServerProcess("gossamer") as server:
        program = CLIENT.replace("6379", str(server.port))
        output = subprocess.check_output([sys.executable, "-c", program], text=True)
        assert server.value("GET", "greeting") == b"hello"
    assert output == CLIENT.rpartition("# ")[2]


@pytest.mark.processes
def test_the_test_passes_in_a_new_project(tmp_path):
    (tmp_path / re.match(r"# (\S+)", TEST)[1]).write_text(TEST, encoding="utf-8")
    command = [sys.executable, "-m", "pytest"]
    done = subprocess.run(command, cwd=tmp_path, env=server_environment(), capture_output=True, text=True)
    assert done.returncode == 0 and "1 passed" in done.stdout, done.stdout
