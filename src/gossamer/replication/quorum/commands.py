"""REPLCONF QUORUM: the messages of replicas, and the operator's REMOVE and FORCE."""

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.engine.engine import Caller
from gossamer.replication.position import offset_of
from gossamer.replication.quorum.messages import MalformedMessage, Words, decode_report
from gossamer.replication.quorum.service import QuorumService
from gossamer.replication.rights import require_allowed, require_member


def quorum_command(service: QuorumService, client: Caller, argv: list[bytes]) -> None:
    """REPLCONF QUORUM REPORT text | ACK text | REMOVE member | FORCE"""
    require_member(client)
    action = argv[2].upper()
    try:
        if len(argv) == 4 and action == b"ACK":
            words = Words(argv[3])
            term: i64 = words.number()
            service.inbox.append((client, None, term, words.number()))
            service.start_timer()
            return
        if len(argv) == 4 and action == b"REPORT":
            report = decode_report(argv[3])
            host, _, port = report.sender.address.rpartition(b":")
            require_allowed(client, host or client.address.rpartition(b":")[0], int(offset_of(port)) or -1)
            service.on_report(client, report)
            return
    except MalformedMessage as error:
        raise CommandError(b"ERR Malformed quorum message: " + str(error).encode()) from error
    if not service.is_on():
        raise CommandError(b"ERR durability is not quorum on this server")
    check_permission(client)
    loop_state = client.engine.loop_state
    is_loading: bool = service.sync.loading is not None or service.persistence.loading is not None
    if loop_state.depth > 0 or client.engine.scripts.running is not None or is_loading:
        raise CommandError(
            b"ERR Members cannot be changed inside a transaction, during a script or while loading"
        )
    if len(argv) == 4 and action == b"REMOVE":
        service.machine.remove(argv[3])
        client.reply.ok()
    elif len(argv) == 3 and action == b"FORCE":
        client.reply.bulk(force(service))
    else:
        raise CommandError(b"ERR Usage: REPLCONF QUORUM REMOVE <id or host:port> | FORCE")


def check_permission(client: Caller) -> None:
    """Require the permission for REPLICAOF to change members: replicas may also run REPLCONF."""
    engine = client.engine
    argv = [b"REPLICAOF", b"NO", b"ONE"]
    command = engine.commands.find(argv)
    if client.user.unrestricted:
        return
    if command is None or client.user.check(command, argv, client.db.index) is not None:
        raise CommandError(b"NOPERM Changing the members of a quorum group needs the permission +replicaof")


def force(service: QuorumService) -> bytes:
    """Create a new group, and return a text that describes which writes may be lost."""
    machine = service.machine
    position = machine.position()
    membership = machine.membership
    known = [machine.vote.member_id, *machine.peers]
    absent = (
        []
        if membership is None
        else [each.address for each in membership.members if each.member_id not in known]
    )
    service.group.before_force()
    machine.force()
    text = (
        b"A new quorum group begins with this server's data at term %d, offset %d. Writes that only these members had "
        b"are lost: %b. The shard serves once two replicas have joined."
    ) % (position.term, position.offset, b" ".join(absent) or b"none")
    service.events.warning(text.decode())
    return text
