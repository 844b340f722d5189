"""ACL users: their permissions and the lines that declare them.

Owns: users with their passwords and selectors, permission checks, the ACL file format. Must not know clients,
sockets, files. See rules.py for selectors, acl_log.py for ACL LOG, and enforcing.py for connected clients.

Invariants: the user `default` always exists and is always the same object; a change with any invalid rule changes
nothing; passwords are stored only as SHA-256 hashes and compared in constant time.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.compat import Compat
from gossamer.base.digests import sha256
from gossamer.base.errors import GossamerError
from gossamer.base.peers import HELLO_CHANNEL
from gossamer.base.text_files import plain_text
from gossamer.commands.key_positions import KeyReference, find_keys, has_keys
from gossamer.commands.table import NO_AUTH, Command
from gossamer.engine.access.acl_log import AclLog
from gossamer.engine.access.databases import first_denied_database
from gossamer.engine.access.fast_path import is_plainly_allowed
from gossamer.engine.access.rules import NO_SUCH_COMMAND, Catalogue, RuleError, Selector, has_blanks

DENIED_DATABASE: Final = 0
DENIED_COMMAND: Final = 1
DENIED_KEY: Final = 2
DENIED_AUTHENTICATION: Final = 3
DENIED_CHANNEL: Final = 4
DENIED_CERTIFICATE: Final = 5

SANITIZE_UNSET: Final = 0
SANITIZE: Final = 1
SKIP_SANITIZE: Final = 2

DEFAULT_USER: Final = b"default"
MEMBER_USER: Final = b"(member)"  # under this name the members of a group log in with their keys
MEMBER_KEYS_MAX: Final = 4  # in one login
NO_SUCH_PASSWORD: Final = b"The password you are trying to remove from the user does not exist"
BAD_HASH: Final = (
    b"The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
)
NOTHING_CHANGED: Final = (
    b"WARNING: ACL errors detected, no change to the previously active ACL rules was performed"
)

# Commands with channel arguments: (first channel's position, all later arguments are channels, they are patterns).
CHANNEL_COMMANDS: Final = {
    b"publish": (1, False, False),
    b"spublish": (1, False, False),
    b"subscribe": (1, True, False),
    b"ssubscribe": (1, True, False),
    b"psubscribe": (1, True, True),
}
TRANSFER_OPTIONS: Final = (b"capa", b"version", b"rdb-only", b"rdb-filter-only")  # of REPLCONF


@final
class Denial:
    """Why a request is denied: a DENIED_* constant and the offending argument (0 for the command itself)."""

    def __init__(self, reason: i64, position: i64) -> None:
        self.reason: i64 = reason
        self.position: i64 = position


@final
class OpenParenthesis(GossamerError):
    """A selector lacks its closing parenthesis; `word` is the token that opens it."""

    def __init__(self, word: bytes) -> None:
        super().__init__("unmatched parenthesis")
        self.word: bytes = word


@final
class RuleRefused(GossamerError):
    """One rule in a list is invalid."""

    def __init__(self, word: bytes, reason: bytes) -> None:
        super().__init__(reason.decode("latin-1"))
        self.word: bytes = word
        self.reason: bytes = reason


@final
class User:
    """An ACL user. Clients reference this object, so changes apply to all of them immediately."""

    def __init__(self, name: bytes, catalogue: Catalogue, all_channels: bool) -> None:
        self.name: bytes = name
        self.catalogue: Catalogue = catalogue
        self.all_channels_by_default: bool = all_channels  # acl-pubsub-default
        self.enabled: bool = False
        self.needs_no_password: bool = False
        self.sanitize: i64 = SANITIZE if catalogue.remembers_words else SANITIZE_UNSET
        self.passwords: list[bytes] = []  # hex-encoded SHA-256
        self.root: Selector = Selector(catalogue, all_channels)
        self.selectors: list[Selector] = []
        self.unrestricted: bool = False  # has every permission, so checks are skipped
        # Set if a group shares this user. It tells the user from an earlier one of the same name.
        self.generation: bytes = b""

    def copy_rights_of(self, other: User) -> None:
        """Copy everything but the name from another user."""
        self.enabled = other.enabled
        self.needs_no_password = other.needs_no_password
        self.sanitize = other.sanitize
        self.passwords = list(other.passwords)
        self.root = other.root.copy()
        self.selectors = [selector.copy() for selector in other.selectors]
        self.update_unrestricted()

    def update_unrestricted(self) -> None:
        """Recompute `unrestricted` after the rules have changed."""
        self.unrestricted = self.root.is_unrestricted()
        for selector in self.selectors:
            self.unrestricted = self.unrestricted or selector.is_unrestricted()

    def all_selectors(self) -> list[Selector]:
        return [self.root, *self.selectors]

    # -- applying rules -----------------------------------------------------------------------------------

    def apply(self, rule: bytes) -> None:
        """Apply one rule; raises RuleError. An empty one does nothing."""
        word = rule.lower()
        if not word:
            return
        if word == b"on":
            self.enabled = True
        elif word == b"off":
            self.enabled = False
        elif word == b"nopass":
            self.needs_no_password = True
            self.passwords = []
        elif word == b"resetpass":
            self.needs_no_password = False
            self.passwords = []
        elif word == b"sanitize-payload":
            self.sanitize = SANITIZE
        elif word == b"skip-sanitize-payload":
            self.sanitize = SKIP_SANITIZE
        elif word == b"clearselectors":
            self.selectors = []
        elif word == b"reset":
            self.reset()
        elif word.startswith((b">", b"#")):
            self.add_password(hash_of(rule))
        elif word.startswith((b"<", b"!")):
            digest = hash_of(rule)
            if digest not in self.passwords:
                raise RuleError(NO_SUCH_PASSWORD)
            self.passwords.remove(digest)
        elif word.startswith(b"(") and word.endswith(b")"):
            self.add_selector(rule[1:-1])
        else:
            self.root.apply(rule)
        self.update_unrestricted()

    def reset(self) -> None:
        """Revoke all permissions."""
        self.enabled = False
        self.needs_no_password = False
        self.passwords = []
        self.sanitize = SANITIZE
        self.root = Selector(self.catalogue, self.all_channels_by_default)
        self.selectors = []

    def add_password(self, digest: bytes) -> None:
        if digest not in self.passwords:
            self.passwords.append(digest)
        self.needs_no_password = False

    def add_selector(self, text: bytes) -> None:
        selector = Selector(self.catalogue, self.all_channels_by_default)
        for word in text.split():
            selector.apply(word)
        self.selectors.append(selector)

    # -- permission checks --------------------------------------------------------------------------------

    def accepts(self, password: bytes) -> bool:
        """Whether the password authenticates this user."""
        return self.accepts_hash(hashed(password))

    def accepts_hash(self, digest: bytes) -> bool:
        import hmac

        found = False
        for known in self.passwords:
            if hmac.compare_digest(known, digest):
                found = True
        return self.enabled and (found or self.needs_no_password)

    def check(self, command: Command, argv: list[bytes], database: i64) -> Denial | None:
        """Why the user may not run a request; None if it is allowed.

        A request needs one selector that allows all of it. If every selector denies it, the denial that got furthest
        is returned; the order of checks is database, command, keys, channels.
        """
        if self.unrestricted or is_plainly_allowed(self.root, command, argv):
            return None
        denial = self.check_fully(command, argv, database)
        if denial is None:
            is_hello = len(argv) == 3 and argv[1] == HELLO_CHANNEL and command.full_name == b"publish"
            return Denial(DENIED_CHANNEL, 1) if is_hello and not self.may_move_primary() else None
        if command.full_name == b"replconf" and len(argv) > 1 and argv[1].lower() in TRANSFER_OPTIONS:
            # `+replconf|ack` includes these. On Redis, a rule for one of them would allow any option after it, so
            # a portable backup user cannot have one. Here, replication/rights.py guards the other options.
            return self.check_fully(command, [argv[0], b"ack"], database)
        return denial

    def may_run(self, name: bytes) -> bool:
        """Whether a command or `container|subcommand` is allowed with any first argument."""
        command = self.catalogue.find(name)
        if command is not None:
            for selector in self.all_selectors():
                if selector.all_commands or command in selector.allowed:
                    return True
        return False

    def may_move_primary(self) -> bool:
        """Whether the user may choose a server's primary or, on a Sentinel, ask for votes."""
        return (
            self.may_run(b"replicaof")
            or self.may_run(b"slaveof")
            or self.may_run(b"sentinel|is-master-down-by-addr")
            or self.may_run(b"sentinel|is-primary-down-by-addr")
        )

    def check_fully(self, command: Command, argv: list[bytes], database: i64) -> Denial | None:
        keys: list[KeyReference] | None = find_keys(command, argv) if has_keys(command) else None
        worst = refusal(self.root, command, argv, keys, database)
        if worst is None:
            return None
        for selector in self.selectors:
            denial = refusal(selector, command, argv, keys, database)
            if denial is None:
                return None
            if (denial.reason, denial.position) > (worst.reason, worst.position):
                worst = denial
        return worst

    def reads_every_key(self, command: Command, argv: list[bytes], database: i64) -> bool:
        """Whether a selector that allows the request also allows reading keys that are not among its arguments."""
        keys: list[KeyReference] | None = find_keys(command, argv) if has_keys(command) else None
        for selector in self.all_selectors():
            if selector.reads_every_key() and refusal(selector, command, argv, keys, database) is None:
                return True
        return False

    def allows_subscription(self, channel: bytes, is_pattern: bool) -> bool:
        """Whether this user's clients may stay subscribed to a channel or pattern."""
        for selector in self.all_selectors():
            if selector.allows_channel(channel, is_pattern):
                return True
        return False

    # -- text ---------------------------------------------------------------------------------------------

    def flags(self) -> list[bytes]:
        words = [b"on" if self.enabled else b"off"]
        if self.needs_no_password:
            words.append(b"nopass")
        if self.sanitize == SKIP_SANITIZE:
            words.append(b"skip-sanitize-payload")
        elif self.sanitize == SANITIZE:
            words.append(b"sanitize-payload")
        return words

    def text(self, is_for_file: bool = False) -> bytes:
        """The rules that recreate this user, without its name."""
        words = self.flags()
        words += [b"#" + digest for digest in self.passwords]
        words.append(self.root.text(is_for_file))
        # `) ` would end a selector early, so a tab follows a pattern that ends with a parenthesis.
        words += [
            b"(" + selector.text(is_for_file).replace(b") ", b")\t") + b")" for selector in self.selectors
        ]
        return b" ".join(words)


def refusal(
    selector: Selector, command: Command, argv: list[bytes], keys: list[KeyReference] | None, database: i64
) -> Denial | None:
    """Why a selector denies a request; None if it allows it."""
    allowed = selector.databases
    if allowed is not None:
        position = first_denied_database(allowed, selector.catalogue.database_count, database, command, argv)
        if position >= 0:
            return Denial(DENIED_DATABASE, position)
    if not command.flags & NO_AUTH and not selector.allows_command(command, argv):
        return Denial(DENIED_COMMAND, 0)
    if keys is not None and not selector.all_keys:
        position = selector.first_denied_key(argv, keys)
        if position >= 0:
            return Denial(DENIED_KEY, position)
    if not selector.all_channels:
        position = first_denied_channel(selector, command, argv)
        if position >= 0:
            return Denial(DENIED_CHANNEL, position)
    return None


def first_denied_channel(selector: Selector, command: Command, argv: list[bytes]) -> i64:
    """Position of the first denied channel, or -1."""
    channel_spec = CHANNEL_COMMANDS.get(command.full_name)
    if channel_spec is None:
        return -1
    first, all_that_follow, are_patterns = channel_spec
    for position in range(first, len(argv) if all_that_follow else first + 1):
        if not selector.allows_channel(argv[position], are_patterns):
            return position
    return -1


def hashed(password: bytes) -> bytes:
    return sha256(password).hex().encode()


def hash_of(rule: bytes) -> bytes:
    """The hash for a password rule: `>` and `<` give the password in clear text, `#` and `!` give its hash."""
    if rule[:1] in (b">", b"<"):
        return hashed(rule[1:])
    digest = rule[1:]
    if len(digest) != 64:
        raise RuleError(BAD_HASH)
    for byte in digest:
        if not (48 <= byte <= 57 or 97 <= byte <= 102):
            raise RuleError(BAD_HASH)
    return digest


def merged_selectors(words: list[bytes], merges_open_ones: bool) -> list[bytes]:
    """Group tokens into rules; a selector in parentheses may span several tokens.

    Raises OpenParenthesis. In Redis 7.0, a second opening parenthesis restarts the selector.
    """
    rules: list[bytes] = []
    opened = b""
    is_open = False
    for word in words:
        opens = word.startswith(b"(") and not word.endswith(b")")
        if opens and not (is_open and merges_open_ones):
            opened = word
            rule = word
            is_open = True
        elif is_open:
            rule = rule + b" " + word
            if word.endswith(b")"):
                is_open = False
                rules.append(rule)
        else:
            rules.append(word)
    if is_open:
        raise OpenParenthesis(opened)
    return rules


@final
class LineError:
    """A line that does not declare a valid user. `line` may have a password, so only `message` is shown."""

    def __init__(self, number: int, line: bytes, message: bytes) -> None:
        self.number: int = number
        self.line: bytes = line
        self.message: bytes = message


@final
class Acl:
    """The users of one server."""

    def __init__(self, compat: Compat) -> None:
        self.compat: Compat = compat
        self.catalogue: Catalogue = Catalogue(compat)
        self.all_channels_by_default: bool = False
        self.default: User = self.initial_default_user()
        self.users: dict[bytes, User] = {DEFAULT_USER: self.default}
        self.log: AclLog = AclLog()
        # With `group-members`; see confirming.py.
        self.member: User | None = None  # MEMBER_USER, which is not among `users`
        self.current_until_us: i64 = 0  # until then, the group acknowledges no change that these users lack
        self.has_unconfirmed: bool = False

    def initial_default_user(self) -> User:
        """The initial default user: no password, everything allowed."""
        user = User(DEFAULT_USER, self.catalogue, self.all_channels_by_default)
        for rule in (b"+@all", b"~*", b"&*", b"on", b"nopass"):
            user.apply(rule)
        return user

    def add_commands(self, commands: dict[bytes, Command]) -> None:
        """Make a table's commands available to rules. Selectors with +@all allow them."""
        self.catalogue.add(commands)
        for user in self.users.values():
            for selector in user.all_selectors():
                if selector.all_commands:
                    selector.apply(b"+@all")

    def default_needs_login(self) -> bool:
        """Whether clients must authenticate before running commands."""
        return not self.default.needs_no_password or not self.default.enabled

    def set_default_password(self, password: bytes) -> None:
        """Apply requirepass: set the default user's only password, or none if empty."""
        self.default.apply(b"resetpass")
        self.default.apply(b">" + password if password else b"nopass")

    def login(self, name: bytes, password: bytes) -> User | None:
        """The user with this name and password, or None."""
        user = self.users.get(name)
        return user if user is not None and user.accepts(password) else None

    def set_member_keys(self, hashes: list[bytes]) -> None:
        member = self.member
        if member is None:
            member = self.with_rules(self.new_user(MEMBER_USER), [b"on", b"+psync", b"+replconf", b"+ping"])
            self.member = member
        member.passwords = hashes

    def new_user(self, name: bytes) -> User:
        return User(name, self.catalogue, self.all_channels_by_default)

    def changed(self, name: bytes, rules: list[bytes]) -> User:
        """A copy of the user (or a new one) with the rules applied; raises OpenParenthesis or RuleRefused."""
        draft = self.new_user(name)
        known = self.users.get(name)
        if known is not None:
            draft.copy_rights_of(known)
        return self.with_rules(draft, rules)

    def with_rules(self, draft: User, rules: list[bytes]) -> User:
        for rule in merged_selectors(rules, self.catalogue.merges_open_selectors):
            try:
                draft.apply(rule)
            except RuleError as error:
                raise RuleRefused(rule, error.reason) from None
        return draft

    def sorted_users(self) -> list[User]:
        return [self.users[name] for name in sorted(self.users)]

    def lines(self, is_for_file: bool = False) -> list[bytes]:
        """Every user as a line of ACL LIST, or of a file."""
        return [b"user " + user.name + b" " + user.text(is_for_file) for user in self.sorted_users()]

    # -- ACL files ----------------------------------------------------------------------------------------

    def parsed(self, path: bytes, content: bytes) -> tuple[dict[bytes, User], list[LineError]]:
        """Parse an ACL file. Returns its users, and its invalid lines."""
        users: dict[bytes, User] = {}
        invalid: list[LineError] = []
        for number, raw in enumerate(plain_text(content).rstrip(b"\0").split(b"\n"), 1):
            line = raw.strip(b" \t\r\n")
            if not line or line.startswith(b"#"):
                continue
            location = path + b":%d" % number
            errors: list[bytes] = []
            words = line.split(b" ")
            if b"\t" in words[0]:
                words = line.split()  # split at tabs only here: in other lines, a password may hold one
            if words[0].lower() != b"user" or len(words) < 2:
                errors.append(location + b" should start with user keyword followed by the username. ")
            elif has_blanks(words[1]):
                errors.append(
                    b"'" + location + b": username '" + words[1] + b"' contains invalid characters. "
                )
            elif words[1] in users:
                errors.append(b"WARNING: Duplicate user '%s' found on line %d. " % (words[1], number))
            else:
                users[words[1]] = self.declared(words[1], words[2:], location, errors)
            if errors:
                invalid.append(LineError(number, line, b"".join(errors)))
        if DEFAULT_USER not in users:
            users[DEFAULT_USER] = self.initial_default_user()
        return users, invalid

    def declared(self, name: bytes, words: list[bytes], location: bytes, errors: list[bytes]) -> User:
        """Parse one line into a user, appending any problems to `errors`."""
        user = self.new_user(name)
        try:
            rules = merged_selectors(words, self.catalogue.merges_open_selectors)
        except OpenParenthesis:
            errors.append(location + b": Unmatched parenthesis in selector definition.")
            return user
        has_reported = False
        for rule in rules:
            try:
                user.apply(rule.strip(b"\t\r\n"))
            except RuleError as error:
                if is_missing(error):
                    errors.append(
                        location + b": Error in applying operation '" + rule + b"': " + error.reason + b". "
                    )
                elif not has_reported:
                    # Report only the first error: later ones may follow from it, and could reveal a password.
                    errors.append(location + b": " + error.reason + b". ")
                    has_reported = True
        return user


def load_error(invalid: list[LineError]) -> bytes:
    """Redis's message for an ACL file with these lines; empty if there are none."""
    return b"".join([each.message for each in invalid]) + NOTHING_CHANGED if invalid else b""


def is_missing(error: RuleError) -> bool:
    """Whether a rule names a command or category that does not exist."""
    return error.reason == NO_SUCH_COMMAND


def check_declaration(catalogue: Catalogue, rules: list[bytes]) -> bytes:
    """The error in a `user` directive's rules, ignoring unknown commands; empty if they are valid."""
    user = User(b"", catalogue, False)
    for rule in merged_selectors(rules, catalogue.merges_open_selectors):
        try:
            user.apply(rule)
        except RuleError as error:
            if not is_missing(error):
                return error.reason
    return b""
