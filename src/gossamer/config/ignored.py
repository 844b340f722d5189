"""Directives that are accepted for compatibility and have no effect. Setting one is logged, never silent."""

from functools import partial

from gossamer.base.event_log import EventLog
from gossamer.config.config import Config
from gossamer.config.kinds import Directive

# A directive takes effect through an attribute of Settings or Limits, except these, which code reads by name.
READ_BY_NAME = frozenset(
    """bind client-output-buffer-limit enable-debug-command enable-module-command enable-protected-configs
    latency-tracking-info-percentiles masterauth masteruser oom-score-adj-values primaryauth primaryuser replicaof save
    shutdown-on-sigint shutdown-on-sigterm tls-cert-file tls-client-key-file tls-client-key-file-pass tls-key-file
    tls-key-file-pass""".split()
)


def is_ignored(directive: Directive, config: Config) -> bool:
    return (
        not directive.limit
        and directive.name not in READ_BY_NAME
        and not hasattr(config.settings, directive.name.replace("-", "_"))
    )


def ignored_directives(config: Config) -> list[Directive]:
    return [directive for directive in config.directives if is_ignored(directive, config)]


def warn_of_ignored(config: Config, log: EventLog) -> None:
    """Log each ignored directive that differs from its default, now and after CONFIG SET."""

    def warn(directive: Directive) -> None:
        if config.value(directive.name) != directive.default_for(config.compat):
            log.warning(f"The directive '{directive.name}' is accepted but has no effect in Gossamer")

    for directive in ignored_directives(config):
        warn(directive)
        config.on_change(directive.name, partial(warn, directive))
