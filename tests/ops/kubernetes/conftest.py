import socket

import pytest

from support.systems.pods import SERVERS, Pods
from support.variables import REALISTIC


@pytest.fixture
def pods(request, tmp_path):
    """Only the smoke test and a realistic run give each pod and server a new interpreter."""
    with socket.socket() as probe:
        try:
            probe.bind((SERVERS[0], 0))
        except OSError:
            pytest.skip("this system has only one loopback address")
    made = Pods(tmp_path, forks=not REALISTIC and not request.node.get_closest_marker("smoke"))
    try:
        yield made
    finally:
        for path in sorted(tmp_path.glob("*.log")):
            print(f"--- {path.name}\n{path.read_text()[-4000:]}")
        made.stop(*[ip for ip, process in made.processes.items() if process.poll() is None])
