"""A real nginx in front of a page, with its defaults except for the given server blocks."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.servers import ServerAbsent, peers_directory, wait_until

# The temporary paths replace those in the installation, which need not be writable.
CONFIGURATION = """
daemon off;
master_process off;
user {user} {group};
pid nginx.pid;
events {{}}
http {{
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    {servers}
}}
"""


@contextmanager
def nginx(directory: Path, servers: str) -> Iterator[None]:
    program = peers_directory() / "nginx" / "sbin" / "nginx"
    if not program.exists():
        raise ServerAbsent("nginx")
    (directory / "nginx.conf").write_text(
        CONFIGURATION.format(servers=servers, user=directory.owner(), group=directory.group())
    )
    with subprocess.Popen([program, "-p", directory, "-c", "nginx.conf", "-e", "nginx.log"]) as process:
        try:
            # nginx writes the file once it listens.
            wait_until(lambda: (directory / "nginx.pid").exists() or process.poll() is not None, what="nginx")
            assert process.poll() is None, (directory / "nginx.log").read_text()
            yield
        finally:
            process.terminate()
