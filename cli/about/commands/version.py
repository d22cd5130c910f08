"""Show the version, commit, Python and supported protocol versions.

\b
Example:
  thaiyyal-node self version --json
"""

from __future__ import annotations

import sys
from importlib.metadata import version
from typing import Any
lazy import platform

import click

from cli.common.options import json_option
from node.system.build import build
from node.system.interpreter import interpreter_facts, single_file
lazy from cli.ui.output import print_json

PARENT = "self"


@click.command()
@json_option
def command(as_json: bool) -> None:
    about = _version_info()
    if as_json:
        print_json(about)
        return
    speaks = ", ".join(f"{name} {number}" for name, number in about["protocols"].items())
    click.echo(version_line())
    click.echo(f"Python {about['python']} at {sys.executable}, {about['platform']}")
    if single_file():
        packages_folder = (
            sys.prefix
            if sys.prefix != sys.base_prefix
            else "no folder yet; set THAIYYAL_PACKAGES to choose one"
        )
        click.echo(f"single-file executable; your own packages are in {packages_folder}")
    click.echo(f"speaks: {speaks}")


def version_line() -> str:
    """Return a line such as `thaiyyal-node 0.1.0 (b760e04ab6a1, 2026-12-17)`."""
    found = build()
    commit = found.get("commit", "")
    dirty = "-dirty" if commit.endswith("-dirty") else ""
    source = f" ({commit[:12]}{dirty}, {found['date'][:10]})" if commit else ""
    return f"thaiyyal-node {version('thaiyyal-node')}{source}"


def _version_info() -> dict[str, Any]:
    from gossip.encryption import PROTOCOL_VERSION as GOSSIP
    from node.features import schema
    from node.identity.join_messages import PROTOCOL as JOIN
    from node.peers.settings import PROTOCOL_MAX, PROTOCOL_MIN
    from raft.messages import PROTOCOL_VERSION as RAFT

    return {
        "version": version("thaiyyal-node"),
        "commit": build().get("commit"),
        "date": build().get("date"),
        "python": platform.python_version(),
        "python_fast": interpreter_facts()["fast"],
        "single_file": single_file() is not None,
        "platform": platform.platform(),
        "protocols": {
            "api": "v1",
            "links": PROTOCOL_MAX if PROTOCOL_MIN == PROTOCOL_MAX else f"{PROTOCOL_MIN} to {PROTOCOL_MAX}",
            "raft": RAFT,
            "gossip": GOSSIP,
            "join": JOIN,
            "feature level": schema().level,
        },
    }
