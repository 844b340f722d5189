"""Compares and merges the rights of ACL users, as sets of single grants.

    %R~GLOB, %W~GLOB, &GLOB     keys and channels
    +COMMAND|ARGUMENT           a subcommand or a first argument
    db=NUMBER                   a database
    (RULES)                     a selector, as a whole

A grant that ends with `*` includes all that begin alike. Other globs include only themselves, which errs towards fewer
rights.
"""

from gossamer.engine.access.rules import READ, WRITE
from gossamer.engine.access.users import User


class Grants:
    def __init__(self, user: User) -> None:
        self.words = words_of(user)
        self.prefixes = tuple(
            word[:-1] for word in self.words if word.endswith(b"*") and b"\\" not in word and b"[" not in word
        )

    def __contains__(self, word: bytes) -> bool:
        return word in self.words or word.startswith(self.prefixes)


def words_of(user: User) -> set[bytes]:
    root = user.root
    words = {b"(" + each.text().replace(b") ", b")\t") + b")" for each in user.selectors}
    for permission, prefix in ((READ, b"%R~"), (WRITE, b"%W~")):
        globs = (
            [b"*"] if root.all_keys else [each.glob for each in root.patterns if each.permission & permission]
        )
        words |= {prefix + glob for glob in globs}
    words |= {b"&" + glob for glob in ([b"*"] if root.all_channels else root.channels)}
    words |= {b"db=*"} if root.databases is None else {b"db=%d" % number for number in root.databases}
    for command in user.catalogue.commands.values():
        if command.subcommands:
            words |= {b"+" + each.full_name for each in command.subcommands.values() if each in root.allowed}
        else:
            arguments = [b"*"] if command in root.allowed else root.first_arguments.get(command, [])
            words |= {b"+" + command.full_name + b"|" + each for each in arguments}
    return words


def limiting_rules(edited: User, before: User, current: User) -> list[bytes]:
    """The rules that take from `edited` what `current` lacks, except for what the edit has added to `before`."""
    new, old, shared = Grants(edited), Grants(before), Grants(current)
    withheld = {word for word in new.words if word in old and word not in shared}
    kept = sorted((new.words - withheld) | {word for word in shared.words if word in new})
    rules: list[bytes] = []
    for prefix, reset in ((b"%", b"resetkeys"), (b"&", b"resetchannels"), (b"(", b"clearselectors")):
        if any(word.startswith(prefix) for word in withheld):
            rules += [reset, *[word for word in kept if word.startswith(prefix)]]
    if any(word.startswith(b"db=") for word in withheld):
        numbers = [word[3:] for word in kept if word.startswith(b"db=")]
        rules.append(b"db=" + b",".join(numbers) if numbers else b"resetdbs")
    for name in sorted({word[1:].partition(b"|")[0] for word in withheld if word.startswith(b"+")}):
        rules += [b"-" + name, *[word for word in kept if word.startswith(b"+" + name + b"|")]]
    return rules
