"""The connection options of every subcommand, and the targets that they apply to.

A target names the servers to work on (see TARGET_HELP). The syntax of targets and the order of precedence are in
`ops/common/targets.py`.
"""

from __future__ import annotations

from gossamer.cli.options import Arguments, Option, UsageError, flag
from gossamer.ops.common.targets import (
    Access,
    Address,
    Target,
    TargetError,
    Tls,
    doubt_about,
    parse_target,
    password_from_file,
    target_of_text,
)

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Final

TARGET_HELP: Final = "HOST:PORT, redis://..., sentinel://HOST:PORT/NAME, or @NAME from the targets file"
DEFAULT_TARGET: Final = "127.0.0.1:6379"
SYMPTOMS: Final = (
    "slowlog|get latency|latest acl|log acl|users client|list ping"  # the probes of `doctor` and `stat`
)
DISCOVERY: Final = "info cluster|nodes readonly"  # the commands that find and reach each server of a system
# A snapshot, without the rights of a replica. On Redis, any other REPLCONF rule would allow announcing an address,
# and PSYNC with a replication ID can promote a replica.
READ_SNAPSHOT: Final = "psync|? replconf|ack acl|dryrun"
# The commands that find a system's Sentinels, in order to notice their failovers.
FIND_SENTINELS: Final = "acl|users acl|dryrun pubsub|numsub subscribe &__sentinel__:hello"
STANDBY_STATUS: Final = "hgetall asking client|list acl|list acl|dryrun command"
STANDBY_HELP: Final = "always read the status of `gossamer standby`, and report a system that is in no pair"


def text_option(flags: str, metavar: str, help: str, dest: str = "", not_with: str = "") -> Option:
    return Option(
        *flags.split(), metavar=metavar, help=help, dest=dest, default="", not_with=not_with, overridable=True
    )


TLS_OPTIONS: Final = (
    flag("--tls", help="connect with TLS; implied by the other TLS options"),
    text_option("--cacert", "FILE", "CA certificate for verifying servers"),
    text_option("--cacertdir", "DIRECTORY", "directory of CA certificates"),
    text_option("--cert", "FILE", "client certificate"),
    text_option("--key --tls-key", "FILE", "private key of the client certificate", "tls_key"),
    text_option("--sni", "NAME", "server name to send, and to require in certificates"),
    flag("--verify-hostname", help="check host names even with a private CA", not_with="--insecure"),
    flag("--insecure", help="skip certificate verification"),
    text_option("--tls-ciphers", "LIST", "ciphers for TLS 1.2"),
    text_option("--tls-ciphersuites", "LIST", "cipher suites for TLS 1.3"),
)
CONNECTION_OPTIONS: Final = (
    text_option("--user", "NAME", "ACL user"),
    text_option("-a --pass --auth", "PASSWORD", "password; $REDISCLI_AUTH is safer", "password"),
    text_option("--password-file", "FILE", "read the password from a file", not_with="--pass --askpass"),
    flag("--askpass", help="prompt for the password"),
    flag("--no-auth-warning", help=""),
    text_option("--sentinel-user", "NAME", "ACL user of the Sentinels, if it differs"),
    text_option("--sentinel-pass", "PASSWORD", "their password; $GOSSAMER_SENTINEL_AUTH is safer"),
    Option(
        "--allowed-peers",
        metavar="LIST",
        default="",
        combine="{} {}".format,
        help="contact only these discovered addresses; also $GOSSAMER_ALLOWED_PEERS",
    ),
    text_option("--via", "ssh://HOST", "connect through an SSH jump host; also $GOSSAMER_VIA"),
    *TLS_OPTIONS,
)


def ask_password(prompt: str) -> str:
    import getpass
    import warnings

    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", getpass.GetPassWarning)  # it also prints a plain warning
            return getpass.getpass(prompt)
    except EOFError:
        raise OSError("no password was entered; without a terminal, use --password-file or a URL") from None


def access_of(arguments: Arguments) -> Access:
    """The login, TLS and jump host from the options. `parse_target` adds the targets file and the environment."""
    if arguments.askpass:
        arguments.password, arguments.askpass = ask_password("Please input password: "), False
    elif arguments.password_file:  # read only once: it may be a pipe
        arguments.password, arguments.password_file = password_from_file(arguments.password_file), ""
    tls = Tls(
        arguments.cacert,
        arguments.cert,
        arguments.tls_key,
        not arguments.insecure,
        arguments.sni,
        arguments.cacertdir,
        arguments.tls_ciphers,
        arguments.tls_ciphersuites,
        arguments.verify_hostname,
    )
    return Access(
        arguments.user,
        arguments.password,
        tls if arguments.tls or tls != Tls() else None,
        arguments.via,
        sentinel_user=arguments.sentinel_user,
        sentinel_password=arguments.sentinel_pass,
        allowed_peers=arguments.allowed_peers,
        read_only=not arguments.writes_servers,
    )


def checked_word(arguments: Arguments, text: str) -> str:
    """Warn about a target that was probably meant otherwise. Raises TargetError."""
    if doubt := doubt_about(text):
        arguments.warn(doubt)
    return text


def target_of(
    arguments: Arguments, text: str, *, writes: bool = False, uses_database: bool = False
) -> Target:
    """Parse a target with the connection options.

    `writes`: refuse a read-only target now, not at the first write. `uses_database`: the caller honors
    `Target.database`; otherwise a database number gets a warning.
    """
    target = parse_target(checked_word(arguments, text), access_of(arguments))
    if writes and target.read_only:
        if not arguments.dry_run:
            raise UsageError(f"{target} is read-only in the targets file")
        arguments.warn(f"{target} is read-only in the targets file: only a dry run is possible")
    if arguments.via and target.seeds[0].path:
        raise UsageError("--via cannot be used with a Unix socket")
    if target.database and not uses_database:
        arguments.warn(f"the database number of {target} has no effect: this applies to whole servers")
    arguments.outcome.targets.append(target)
    return target


def node_address(arguments: Arguments, text: str) -> Address:
    """Parse the name of one node of the command's target, such as the replica to promote."""
    node = target_of_text(checked_word(arguments, text), Access())
    if len(node.seeds) > 1 or node.sentinel_name or node.seeds[0].path:
        raise TargetError(f"{node}: name exactly one node, by the HOST:PORT at which the others reach it")
    if node.access.password:
        arguments.warn(f"the login of {node} has no effect: the target's login applies to all nodes")
    return node.seeds[0]


def node_name(arguments: Arguments, text: str) -> str:
    """For an argument that is a node's ID or address: a URL or @NAME becomes HOST:PORT."""
    return str(node_address(arguments, text)) if "/" in text or "@" in text else text
