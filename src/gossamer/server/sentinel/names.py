"""The hosts that a Sentinel's input names. They are resolved first, because the state machine cannot wait."""

import re
from typing import Final

from gossamer.sentinel.interfaces import Reply

INFO_HOST: Final = re.compile(rb"^(?:master_host:|slave\d+:ip=)([^,\r\n]+)", re.MULTILINE)


def hosts_in(reply: Reply) -> list[bytes]:
    """The hosts in an INFO text, or in a hello message at the end of a list."""
    if isinstance(reply, bytes):
        return INFO_HOST.findall(reply)
    if isinstance(reply, list) and reply and isinstance(reply[-1], bytes):
        fields = reply[-1].split(b",")
        return [fields[0], fields[5]] if len(fields) >= 8 else []
    return []


def hosts_in_request(argv: list[bytes]) -> list[bytes]:
    """The hosts in a request of another Sentinel."""
    if argv[0].lower() == b"publish":
        return hosts_in([argv[-1]])
    return argv[2:3] if len(argv) > 2 and argv[1].lower().endswith(b"-down-by-addr") else []
