"""`gossamer test-server`: the arguments for a server that a test starts."""

from typing import Final

HELP: Final = """Usage: gossamer test-server [--json] [--directive value ...]

Start an empty server on a free local port, and print its address once it is ready. It exits with its parent
process and removes its files. Directives are those of redis.conf.

  --json       print an object: url, host, port, pid, directory, log
  -h, --help   this text"""


def test_server(words: list[str]) -> int:
    if words and words[0] in ("-h", "--help"):
        print(HELP)
        return 0
    from gossamer.testing.process.child import run_test_server

    return run_test_server(words)
