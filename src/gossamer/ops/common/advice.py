"""Prints the commands that a tool recommends, with the options by which the user has connected.

Invariants: a printed command contains no password, sends none to an address that the user has excluded, and has no
login that is known to lack the rights for it. The login and TLS of one site of a pair are not given to the other.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final

from gossamer.ops.common.commands import WITH_TWO_SITES, Argument, Command, command_line
from gossamer.ops.common.connection_options import (
    Options,
    login_options,
    option_words,
    route_options,
    sentinel_login_options,
    sentinel_shell_options,
    site_url,
)
from gossamer.ops.common.targets import (
    PASSWORD_VARIABLE,
    SENTINEL_PASSWORD_VARIABLE,
    Access,
    Address,
    Target,
    TargetError,
    target_of_text,
)

# Whether a user may run all these commands on a server, by its ACL LIST; None if that is unknown. The arguments are
# the server's address (empty: any server), the user's name and the commands.
RightsLookup = Callable[[str, str, Sequence[str]], bool | None]

# The names that `gossamer acl` gives to the users of tools that only read. The names of options may follow.
READING_USERS: Final = tuple(
    f"gossamer-{tool}"
    for tool in (
        "doctor stat backup compare rdb config-get config-diff keys-count quorum-status standby-status "
        "cluster-check cluster-info cluster-where cluster-backup"
    ).split()
)
# An option that a command already has, and the options that it replaces.
CONFLICTS: Final = {
    "--insecure": ("--verify-hostname",),
    "--user": ("--password-file", "--askpass"),
    "--askpass": ("--password-file",),
    "--password-file": ("--askpass",),
}
SITE_PASSWORDS: Final = ("FIRST_PASSWORD", "SECOND_PASSWORD")


def unknown_rights(server: str, user: str, rights: Sequence[str]) -> None:
    return None


@dataclass(frozen=True)
class CommandPrinter:
    """Writes a command as the user types it. In each method, `system` is the name of the server's target.

    It may be empty if there is one target, or if the server is a seed.
    """

    targets: Sequence[Target] = ()
    may_run: RightsLookup = unknown_rights

    def line(self, command: Command, system: str = "") -> str:
        """The command for a shell."""
        sites = self.sites_of(command, system)
        if not sites:
            return command.line()
        is_excluded = not all(may_receive_login(site) for site in sites)
        if is_excluded or self.lacks_rights(command, system):
            sites = [without_login(site) for site in sites]
        known = [site if self.is_named(site) else None for site in sites]
        if command.subcommand in WITH_TWO_SITES and None in known:
            line = line_with_unknown_site(command, known)
        else:
            line = line_with_login(command, sites)
        return without_environment_login(line) if is_excluded else line

    def quoted(self, command: Command, system: str = "") -> str:
        """The command for use within a sentence."""
        return f"`{self.line(command, system)}`"

    def lacks_rights(self, command: Command, system: str = "") -> bool:
        """Whether the command is printed without the user's login, because it needs that of an administrator."""
        return any(self.is_restricted(site, command) for site in self.sites_of(command, system))

    def sites_of(self, command: Command, system: str) -> list[Target]:
        """Each server of the command as a target, with the access of its system. Empty if that is unknown."""
        sites = [parsed_server(server, self.targets) for server in command.servers()]
        owners = [self.owner_of(site, system) for site in sites]
        known = next((owner for owner in owners if owner is not None), None)
        if known is None:
            return []
        return [
            replace(site, access=(owner or known).access) for site, owner in zip(sites, owners, strict=True)
        ]

    def is_named(self, site: Target) -> bool:
        """Whether a site is one of the user's targets. If there are several, a placeholder stands for one of them."""
        if not site.seeds:
            return len(self.targets) > 1
        return any(not set(each.seeds).isdisjoint(site.seeds) for each in self.targets)

    def owner_of(self, site: Target, system: str) -> Target | None:
        """The user's target that a server belongs to."""
        named = [each for each in self.targets if each.seeds and str(each) == system]
        seeded = [each for each in self.targets if not set(each.seeds).isdisjoint(site.seeds)]
        seeded.sort(key=lambda each: (each.name != site.name, each.sentinel_name != site.sentinel_name))
        if owners := [each for each in named if each in seeded] or seeded or named:
            return owners[0]
        if self.targets and all(each.access == self.targets[0].access for each in self.targets):
            return self.targets[0]
        return None

    def is_restricted(self, site: Target, command: Command) -> bool:
        """Whether the login for this site is known to lack a right that the command needs."""
        access = site.access
        has_login = bool(access.password or access.sentinel_password)
        if has_login and command.changes_server() and access.entry is not None and access.entry.read_only:
            return True
        user = access.user or "default"
        if not command.is_for_sentinel():
            answers = {self.may_run(str(seed), user, command.rights()) for seed in site.seeds} - {None}
            if not answers and len(self.targets) == 1:
                answers = {self.may_run("", user, command.rights())} - {None}
            if answers:
                return False in answers
        elif access.sentinel_password:
            user = access.sentinel_user
        return command.changes_server() and any(f"{user}-".startswith(f"{each}-") for each in READING_USERS)


PLAIN_PRINTER: Final = CommandPrinter()


def printer_for(access: Access) -> CommandPrinter:
    """The printer for code that works on one system, and has only its `Access`."""
    return CommandPrinter([Target((), access)])


def recommended(access: Access, command: Command) -> str:
    """A command within a sentence, for a server of the system with this access."""
    return printer_for(access).quoted(command)


def parsed_server(server: str, targets: Sequence[Target]) -> Target:
    """The addresses that a command's server stands for. A placeholder such as HOST:PORT has none."""
    if server.startswith("@"):
        for target in targets:
            if (entry := target.access.entry) is not None and server == f"@{entry.name}":
                return Target(entry.seeds, sentinel_name=entry.sentinel_name, name=entry.name)
        return Target(())
    try:
        return Target(()) if server.isalpha() and server.isupper() else target_of_text(server, Access())
    except TargetError:
        return Target(())


def may_receive_login(site: Target) -> bool:
    """Whether the user allows all of these addresses. A command logs in to whatever its command line names."""
    limit = site.access.logs_in_only_at
    return all(site.access.allows(seed) and (limit is None or seed in limit) for seed in site.seeds)


def without_environment_login(line: str) -> str:
    """A command line that does not get the passwords in the environment."""
    variables = [name for name in (PASSWORD_VARIABLE, SENTINEL_PASSWORD_VARIABLE) if os.environ.get(name)]
    return " ".join([*(f"{name}=" for name in variables), line])


def without_login(site: Target) -> Target:
    """The site without a login, and without its @NAME, which would bring the login back."""
    return replace(site, access=replace(site.access.without_login(), entry=None))


def line_with_unknown_site(command: Command, sites: Sequence[Target | None]) -> str:
    """The command for a pair, of which the user has not named both sites. The others are None.

    Options apply to both sites, so the login and TLS of the known one are part of its name.
    """
    servers: list[Argument] = []
    options: Options = {}
    for site, server, variable in zip(sites, command.servers(), SITE_PASSWORDS, strict=False):
        if site is None:
            servers.append(server)
            continue
        access, entry = site.access, site.access.entry
        if entry is not None and is_whole_entry(site, command) and not has_login_or_tls(entry.given):
            servers.append(f"@{entry.name}")
            access = entry.given
        elif has_login_or_tls(access):
            is_in_environment = access.password == os.environ.get(PASSWORD_VARIABLE)
            servers.append(site_url(site, "" if is_in_environment else variable))
        else:
            servers.append(target_text(site))
        options = route_options(replace(access, tls=None), site.seeds)
    return command_line(command, servers, option_words(options))


def has_login_or_tls(access: Access) -> bool:
    """Whether an access has more of these than the password in the environment."""
    has_password = access.password not in ("", os.environ.get(PASSWORD_VARIABLE))
    return has_password or bool(access.user) or access.tls is not None


def line_with_login(command: Command, sites: Sequence[Target]) -> str:
    """The command with the logins of its sites: as options if they share one, unless @NAME is enough."""
    is_uniform = all(site.access == sites[0].access for site in sites)
    are_entries = [is_whole_entry(site, command) for site in sites if site.seeds]
    if is_uniform and not (are_entries and all(are_entries)):
        return line_with_options(command, sites)
    return line_with_own_logins(command, sites)


def line_with_options(command: Command, sites: Sequence[Target]) -> str:
    """The command with addresses, and the access of its sites as options."""
    servers: list[Argument] = []
    addresses: list[Address] = []
    for site, server in zip(sites, command.servers(), strict=True):
        named = with_certificate_names(site, command)
        servers.append(server if named == site and not site.name else target_text(named))
        addresses += named.seeds
    return command_line(command, servers, words_for(command, sites[0].access, addresses))


def line_with_own_logins(command: Command, sites: Sequence[Target]) -> str:
    """The command with @NAME or a URL for each site, and the options that apply to all of them."""
    entries = [entry for site in sites if (entry := site.access.entry) and is_whole_entry(site, command)]
    shared = entries[0].given if entries else shared_access(sites[0].access, sites[1].access)
    shared_password = shared.password or os.environ.get(PASSWORD_VARIABLE)
    servers: list[Argument] = []
    addresses: list[Address] = []
    for site, server, variable in zip(sites, command.servers(), SITE_PASSWORDS, strict=False):
        addresses += site.seeds
        if site.access.entry is not None and is_whole_entry(site, command):
            servers.append(f"@{site.access.entry.name}")
        elif site.seeds:
            servers.append(site_url(site, "" if site.access.password == shared_password else variable))
        else:
            servers.append(server)
    return command_line(command, servers, words_for(command, shared, addresses))


def is_whole_entry(site: Target, command: Command) -> bool:
    """Whether @NAME means the same as the command's own name for this site."""
    entry = site.access.entry
    if entry is None or command.is_for_sentinel():
        return False
    is_same = entry.seeds == site.seeds and entry.sentinel_name == site.sentinel_name and not entry.database
    return is_same or site.name == entry.name


def with_certificate_names(site: Target, command: Command) -> Target:
    """Name each server as its own certificate does, because --sni would demand one name of all the servers."""
    tls = site.access.tls
    if tls is None or command.subcommand == "cli":  # which contacts only one
        return site
    names = {address: name for address, name in tls.accepted_names.copy().items() if name != tls.seed_name}
    seeds = tuple(replace(seed, host=names.get(seed, seed.host)) for seed in site.seeds)
    return replace(site, seeds=seeds)


def target_text(site: Target) -> str:
    """A target as a command names it: by all its seeds, without a login or a database."""
    seeds = ",".join(map(str, site.seeds))
    return f"sentinel://{seeds}/{site.sentinel_name}" if site.sentinel_name else seeds


def shared_access(first: Access, second: Access) -> Access:
    """What two sites have in common. Their URLs have the rest."""
    tls = None
    if first.tls is not None and second.tls is not None:
        tls = replace(first.tls, ca_file="", cert_file="", key_file="", server_name="", accepted_names={})
    return replace(
        first, user="", password=first.password if first.password == second.password else "", tls=tls
    )


def words_for(command: Command, access: Access, addresses: Sequence[Address]) -> list[Argument]:
    """The connection options for a command, except those that it has already."""
    options: Options = route_options(access, addresses)
    if command.subcommand != "cli":
        options |= login_options(access) | sentinel_login_options(access)
    elif command.is_for_sentinel() and access.sentinel_password:
        options |= sentinel_shell_options(access)
    else:
        options |= login_options(access)
    for name in command.own_options():
        for replaced in (name, *CONFLICTS.get(name, ())):
            options.pop(replaced, None)
    return option_words(options)


def connection_words(access: Access, address: Address) -> list[str]:
    """The options for a shell on this server, which gets the password in its environment."""
    options = route_options(access, [address]) | ({"--user": access.user} if access.user else {})
    return list(map(str, option_words(options)))
