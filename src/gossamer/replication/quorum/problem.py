"""Why a server does not serve, or cannot follow its primary: a sentence for people, and a code for programs.

The codes are the values of `quorum_problem_code` in INFO replication (docs/reference/durability.md), and never change.
"""

from typing import Final, final

SEVERAL_OWNERS: Final = b"several-owners"
ONLY_COPIES: Final = b"only-copies"
GROUP_EXISTS: Final = b"group-exists"
FOREIGN_LOG: Final = b"foreign-log"
NOT_FORWARDING: Final = b"not-forwarding"
PRIMARY_DIFFERS: Final = b"primary-differs"
OTHER: Final = b"other"


@final
class Problem:
    def __init__(self, text: bytes, code: bytes = OTHER, servers: list[bytes] | None = None) -> None:
        self.text: bytes = text  # empty if there is no problem
        self.code: bytes = code
        self.servers: list[bytes] = [] if servers is None else servers  # the addresses that the code is about
