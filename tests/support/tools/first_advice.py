"""What a new user does: run the doctor, and paste its commands."""

import re
from unittest.mock import patch

from support.tools.manager import run_tool
from support.tools.operator import shell_words


@patch("gossamer.ops.doctor.examination.SAMPLE_INTERVAL_S", 0.05)
def follow_first_advice(port):
    """Afterwards the system has a limit of 77mb and the password `word`. Returns the doctor's outputs."""
    before = run_tool(["doctor", f"127.0.0.1:{port}"])[1]
    for directive in ("maxmemory", "masterauth"):
        command = re.search(rf"-> [^`]*`(gossamer config set \S+ {directive} .*?)`", before)[1]
        words = shell_words(command, {"SIZE": "77mb", "NEW_PASSWORD": "word"})
        status, output, errors = run_tool([*words, "--yes"])
        assert status == 0 and "[ERR]" not in output + errors, output + errors
    after = run_tool(["doctor", f"word@127.0.0.1:{port}"])[1]
    assert not re.search(r"\[(no-maxmemory|no-password|masterauth|files-differ)]", after)
    return before, after
