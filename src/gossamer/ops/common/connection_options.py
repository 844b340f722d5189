"""Turns an `Access` back into the command line options, or the URL, that would make it.

Invariant: no result contains a password. Must not decide whether a command may have a login; `advice.py` does.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import replace
from typing import Final
from urllib.parse import quote, urlencode

from gossamer.ops.common.commands import Argument, Secret
from gossamer.ops.common.passwords import file_of
from gossamer.ops.common.targets import (
    PASSWORD_VARIABLE,
    SENTINEL_PASSWORD_VARIABLE,
    TLS_PARAMETERS,
    Access,
    Address,
    Target,
    Tls,
)

Options = dict[str, Argument | None]  # None: the option takes no value
SENTINEL_PASSWORD: Final = Secret("SENTINEL_PASSWORD")


def option_words(options: Options) -> list[Argument]:
    return [word for pair in options.items() for word in pair if word is not None]


def route_options(access: Access, addresses: Sequence[Address]) -> Options:
    """The options that reach these servers in the same way: TLS, the jump host and the allowed peers."""
    options = tls_options(access.tls, addresses) if access.tls is not None else {}
    if access.via and not any(address.path for address in addresses):
        options["--via"] = access.via
    if access.allowed_peers:
        # The user has allowed the seeds by naming them, and the new command line may not name them all.
        by_list = replace(access, named=())
        seeds = [str(seed) for seed in access.named if seed not in addresses and not by_list.allows(seed)]
        options["--allowed-peers"] = " ".join([access.allowed_peers, *seeds])
    return options


def tls_options(tls: Tls, addresses: Sequence[Address]) -> Options:
    options: Options = {"--tls": None}
    if not tls.verifies:
        options["--insecure"] = None
    elif tls.verifies_hostname:
        options["--verify-hostname"] = None
    values = {
        "--cacert": tls.ca_file,
        "--cacertdir": tls.ca_directory,
        "--cert": tls.cert_file,
        "--tls-key": tls.key_file,
        "--sni": tls.server_name or certificate_name(tls, addresses),
        "--tls-ciphers": tls.ciphers,
        "--tls-ciphersuites": tls.cipher_suites,
    }
    return options | {name: value for name, value in values.items() if value}


def certificate_name(tls: Tls, addresses: Sequence[Address]) -> str:
    """The name in the certificates of these servers, if they share one and it is not their address.

    A server that has not answered is expected to have the name of all the others.
    """
    accepted = tls.accepted_names.copy()  # other threads add to it
    names = {accepted[address] for address in addresses if address in accepted} or set(accepted.values())
    if len(names) != 1 or any(address.host in names for address in addresses):
        return ""
    (name,) = names
    return name if name == tls.seed_name or not accepted.keys().isdisjoint(addresses) else ""


def login_options(access: Access) -> Options:
    """The options that log in to the servers. A password from the environment needs none."""
    options: Options = {"--user": access.user} if access.user else {}
    if path := file_of(access.password):
        options["--password-file"] = path
    elif access.password not in ("", os.environ.get(PASSWORD_VARIABLE)):
        options["--askpass"] = None
    return options


def sentinel_login_options(access: Access) -> Options:
    """The options that log in to Sentinels that have their own login."""
    options: Options = {"--sentinel-user": access.sentinel_user} if access.sentinel_user else {}
    if access.sentinel_password not in ("", os.environ.get(SENTINEL_PASSWORD_VARIABLE)):
        options["--sentinel-pass"] = SENTINEL_PASSWORD
    return options


def sentinel_shell_options(access: Access) -> Options:
    """The Sentinels' own login for `gossamer cli`, which gives the server that it names only its usual login."""
    options: Options = {"--user": access.sentinel_user} if access.sentinel_user else {}
    if path := file_of(access.sentinel_password):
        return options | {"--password-file": path}
    is_in_environment = access.sentinel_password == os.environ.get(SENTINEL_PASSWORD_VARIABLE)
    return options | {
        "--no-auth-warning": None,
        "--pass": Secret(SENTINEL_PASSWORD_VARIABLE) if is_in_environment else SENTINEL_PASSWORD,
    }


def site_url(site: Target, password_variable: str) -> Argument:
    """A URL with the site's own login and certificates, for a command whose two sites cannot share options.

    The password is left out if `password_variable` is empty.
    """
    access = site.access
    scheme = "sentinel" if site.sentinel_name else "redis"
    has_variable = bool(access.password and password_variable)
    parameters = {} if has_variable else {"username": access.user}
    if access.tls is not None:
        scheme += "s"
        parameters |= {name: getattr(access.tls, setting) for name, setting in TLS_PARAMETERS.items()}
    location = ",".join(map(str, site.seeds))
    if site.seeds[0].path:
        scheme, location = "unix", quote(location)
    elif site.sentinel_name:
        location += f"/{quote(site.sentinel_name)}"
    if query := urlencode({name: value for name, value in parameters.items() if value}, quote_via=quote):
        location += f"?{query}"
    if has_variable:
        return Secret(password_variable, f"{scheme}://{quote(access.user, safe='')}:", f"@{location}")
    return f"{scheme}://{location}"
