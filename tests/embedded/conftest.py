"""Unless the run is realistic, the servers that `gossamer.open()` starts from the tests' process are forked."""

import os

import pytest

from gossamer.embedded.installation import module_path
from support.forked_python import SERVER, forked_python, write_program
from support.variables import REALISTIC


@pytest.fixture(scope="module")
def python_for_servers(tmp_path_factory):
    with forked_python(SERVER, environment={**os.environ, "PYTHONPATH": module_path()}) as words:
        yield write_program(tmp_path_factory.mktemp("bin") / "python", words)


@pytest.fixture
def forked_daemons(request, monkeypatch):
    if not REALISTIC and request.node.get_closest_marker("processes"):
        program = request.getfixturevalue("python_for_servers")
        monkeypatch.setattr("gossamer.embedded.opener.python_program", lambda: program)
