"""The cause of a server's `quorum_problem`: from its code, or from the sentence of a server that reports none."""

import pytest

from gossamer.ops.common.quorum import QuorumStatus
from gossamer.ops.common.quorum_problems import ProblemCode
from gossamer.ops.common.reports import Info
from gossamer.replication.quorum import problem

# As release 0.7.0 prints them in INFO, where a comma becomes a semicolon.
OLD_SENTENCES = {
    "a:1 and b:1 and c:1 have data of their own: keep one and make the others its replicas with REPLICAOF": (
        "several-owners",
        ["a:1", "b:1", "c:1"],
    ),
    "requirepass is not the password of the default user: a `user default` line or the ACL file overrides it; "
    "::1:2 began with a copy of data: choose the one to start from with REPLICAOF NO ONE": (
        "only-copies",
        ["[::1]:2"],
    ),
    "the group exists and this server has other data: remove its files or discard the data with REPLICAOF a 1": (
        "group-exists",
        ["a:1"],
    ),
    "group-members has none of the members in this server's log (a:1 b:1 c:1). If the directory is a copy; make a "
    "new group from it with `gossamer quorum clone`; otherwise correct group-members": (
        "foreign-log",
        ["a:1", "b:1", "c:1"],
    ),
    "clients cannot be forwarded to a:1: ERR max number of clients reached": ("not-forwarding", ["a:1"]),
    "the replica has writes that this forced group lacks": ("primary-differs", []),
    "the replica belongs to a quorum group; and this server does not": ("primary-differs", []),
    "the replica belongs to another quorum group": ("primary-differs", []),
    "it is a server without durability quorum": ("primary-differs", []),
    "the replicas belong to a quorum group; and this primary has other data": ("other", []),
    "a:1 belongs to another group": ("other", []),
}


def problem_in(**fields):
    status = QuorumStatus(Info(fields))
    return status.problem_code.value, status.problem_servers


@pytest.mark.parametrize(("sentence", "expected"), OLD_SENTENCES.items(), ids=range(len(OLD_SENTENCES)))
def test_the_sentences_of_old_servers_are_read(sentence, expected):
    assert problem_in(quorum_problem=sentence) == expected


def test_the_sentence_is_not_read_if_there_is_a_code():
    sentence = "a:1 and b:1 have data of their own"
    assert problem_in(quorum_problem=sentence, quorum_problem_code="other") == ("other", [])
    assert problem_in(quorum_problem=sentence, quorum_problem_code="of-a-later-release") == ("other", [])
    fields = {"quorum_problem_code": "foreign-log", "quorum_problem_servers": "c:1 ::1:2"}
    assert problem_in(quorum_problem=sentence, **fields) == ("foreign-log", ["c:1", "[::1]:2"])


def test_a_server_without_a_problem_has_no_code():
    assert not QuorumStatus(Info({"quorum_state": "serving"})).has_problem


def test_the_tools_know_every_code_of_the_server():
    sent = {value.decode() for name, value in vars(problem).items() if name.isupper()}
    assert sent == {code.value for code in ProblemCode if code is not ProblemCode.NONE}
