"""The old names of commands and options. They keep working, but help and the manual show only the new names.

`cli/command_registry.py` applies these tables, and docs/reference/old-names.md is generated from them.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import click

OLD_NAME_KEY: Final = "cli.aliases.old_name"
"""The click context key that is set when the command line contains an old command name."""

COMMAND_ALIASES: Final = {
    # In a key, only the last word is an old name. `secret delete` needs no entry, because `secret` has one.
    "access ask": "access request",
    "access confirm": "access reactivate",
    "access create": "access tokens create",
    "access documents put": "access documents set",
    "access keys add": "access keys create",
    "access keys remove": "access keys delete",
    "access list": "access tokens list",
    "access quota": "access quotas set",
    "access reach": "access egress-log",
    "access recover": "access tokens recover",
    "access rules put": "access rules set",
    "analytics dashboard": "analytics dashboards",
    "analytics dashboards put": "analytics dashboards set",
    "analytics goal": "analytics slos",
    "analytics queries put": "analytics queries set",
    "analytics query": "analytics queries",
    "analytics slos put": "analytics slos set",
    "approvals agree": "approvals approve",
    "approvals ask-back": "approvals ask",
    "approvals hand-on": "approvals delegate",
    "approvals refuse": "approvals reject",
    "approvals urgent": "approvals break-glass",
    "audit seal": "audit finalize",
    "audit stream": "audit streams",
    "audit streams put": "audit streams set",
    "autoscale": "cluster autoscale",
    "backup": "cluster backup",
    "breakers": "cluster breakers",
    "breakpoints": "debug breakpoints",
    "calendars": "schedules calendars",
    "cancel": "executions cancel",
    "catalogues": "templates catalogues",
    "cert": "cluster certificates",
    "cluster encryption new-data-key": "cluster encryption rotate-data-key",
    "cluster encryption new-key": "cluster encryption create-key",
    "cluster encryption new-link-key": "cluster encryption rotate-link-key",
    "cluster tokens revoke": "cluster tokens delete",
    "compliance": "audit compliance",
    "config": "cluster config",
    "connections remove": "connections delete",
    "cost budget": "cost budgets set",
    "dap": "debug dap",
    "data": "privacy",
    "dead-letters purge": "dead-letters delete",
    "debug breakpoints add": "debug breakpoints create",
    "debug breakpoints remove": "debug breakpoints delete",
    "decisions": "approvals",
    "drafts": "workflows drafts",
    "drain": "cluster drain",
    "encryption": "cluster encryption",
    "examples": "workflows examples",
    "fork": "executions fork",
    "get": "executions show",
    "history": "executions history",
    "import": "workflows import",
    "install": "self install",
    "integrations new": "integrations create",
    "integrations remove": "integrations delete",
    "kv get": "kv show",
    "leave": "cluster leave",
    "list": "executions list",
    "login": "access login",
    "logout": "access logout",
    "members": "cluster members",
    "optimize": "workflows optimizations",
    "packages": "integrations",
    "pause": "executions pause",
    "privacy check": "privacy scan",
    "privacy class": "privacy classes",
    "privacy classes put": "privacy classes set",
    "privacy hold": "privacy legal-holds",
    "privacy legal-holds put": "privacy legal-holds set",
    "privacy legal-holds release": "privacy legal-holds delete",
    "privacy mark": "privacy classify",
    "privacy reseal": "privacy reclassify",
    "python": "self python",
    "queues": "cluster queues",
    "recover": "cluster recover",
    "regions": "cluster regions",
    "remove": "cluster remove",
    "replay": "debug replay",
    "restore": "cluster restore",
    "resume": "executions resume",
    "retry": "executions retry",
    "revoke": "cluster revoke",
    "sbom": "cluster sbom",
    "schedules backfill": "schedules backfills create",
    "schedules begin": "schedules seek",
    "schedules calendars put": "schedules calendars set",
    "schedules new-address": "schedules rotate-url",
    "schedules put": "schedules set",
    "secret": "secrets",
    "signal": "executions signal",
    "skip": "executions skip",
    "templates add-packages": "templates add-integrations",
    "templates catalogues add": "templates catalogues create",
    "templates catalogues remove": "templates catalogues delete",
    "templates catalogues seal": "templates catalogues index",
    "templates search": "templates list",
    "templates try": "templates test",
    "terminate": "executions terminate",
    "token": "cluster tokens",
    "top": "cluster top",
    "transfer-leadership": "cluster transfer-leadership",
    "try": "workflows test-step",
    "usage": "cost usage",
    "version": "self version",
    "watch": "executions watch",
    "workers": "cluster workers",
    "workflows apply": "apply",
    "workflows drafts discard": "workflows drafts delete",
    "workflows go-on": "workflows resume-release",
    "workflows hold": "workflows pause-release",
    "workflows optimizations no": "workflows optimizations decline",
    "workflows plan": "plan",
}

DEFAULT_VERBS: Final = {
    # These groups were once commands. Without a verb, they still do what they did then.
    "analytics slos": "list",
    "approvals": "list",
    "cluster breakers": "list",
    "cluster regions": "list",
    "cost": "report",
    "cost budgets": "list",
    "debug": "inspect",
    "workflows examples": "list",
}


class OptionAlias(NamedTuple):
    """An old option of a command, and the option that replaced it."""

    old: str
    new: str


class OldValue(str):
    """A value that was given with an old option, and that keeps the old option's meaning.

    For example, `cost report --until DAY` includes that day, although `--before DAY` does not.
    """


_FROM: Final = OptionAlias("--from", "--since")
_TO: Final = OptionAlias("--to", "--before")
_UNTIL: Final = OptionAlias("--until", "--before")
_HOLD: Final = OptionAlias("--hold", "--stage")
_OUT: Final = OptionAlias("--out", "--output")

OPTION_ALIASES: Final[dict[str, list[OptionAlias]]] = {
    "access review": [OptionAlias("--take-away", "--revoke")],
    "analytics anomalies": [_UNTIL],
    "analytics compare": [_UNTIL],
    "analytics export": [_UNTIL],
    "analytics paths": [_UNTIL],
    "analytics time": [_UNTIL],
    "apply": [_HOLD],
    "audit compliance report": [_FROM, _TO, _OUT],
    "audit export": [_UNTIL],
    "audit list": [_UNTIL],
    "cluster certificates request": [_OUT],
    "cluster restore": [OptionAlias("--check", "--dry-run")],
    "cost export": [_UNTIL],
    "cost report": [_UNTIL],
    "cost usage": [_UNTIL],
    "debug breakpoints create": [OptionAlias("--most", "--max-paused")],
    "debug replay": [_UNTIL, OptionAlias("--trials", "--test-runs"), OptionAlias("--answer", "--mock")],
    "executions show": [OptionAlias("--save", "--output")],
    "plan": [_HOLD],
    "privacy export": [_OUT],
    "schedules backfills create": [_FROM, _TO, OptionAlias("--again", "--include-completed")],
    "schedules calendars set": [OptionAlias("--until", "--last-day")],
    "schedules next": [_FROM, _UNTIL],
    "start": [  # The old keys of the configuration file and the old environment variables follow from these.
        OptionAlias("--wall-read", "--sandbox-read"),
        OptionAlias("--wall-write", "--sandbox-write"),
        OptionAlias("--walled-runners-max", "--sandbox-runners-max"),
    ],
    "templates publish": [OptionAlias("--to", "--output"), OptionAlias("--untaken", "--allow-untested")],
    "templates update": [
        _HOLD,
        OptionAlias("--add-packages", "--add-integrations"),
        OptionAlias("--despite-lacks", "--allow-missing"),
        OptionAlias("--despite-samples", "--allow-failed-samples"),
    ],
    "templates use": [
        OptionAlias("--add-packages", "--add-integrations"),
        OptionAlias("--despite-lacks", "--allow-missing"),
        OptionAlias("--no-try", "--skip-tests"),
    ],
    "workflows optimizations list": [OptionAlias("--look", "--refresh")],
    "workflows register": [_HOLD],
}


def invoked_by_old_name() -> bool:
    """Return whether the user typed an old name of the running command or of one of its groups."""
    return bool(click.get_current_context().meta.get(OLD_NAME_KEY))
