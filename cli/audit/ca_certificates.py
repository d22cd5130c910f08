"""The `--ca` option, which names the CA certificates that verify a cluster's signatures."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import click

from cli.common import exits

_CA: Final = Path("thaiyyal-data/security/ca.crt")

ca_option: Final = click.option(
    "--ca",
    "authorities",
    metavar="FILE",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    multiple=True,
    help=f"The cluster's CA certificate (security/ca.crt on any node). May be repeated.  [default: {_CA}]",
)


def read_authorities(files: tuple[Path, ...], *, otherwise: str = "") -> list[Any]:
    """Read the CA certificates from `files`, or from the default data directory.

    Raises `exits.Stop` if there are none. `otherwise` is appended to that message to suggest an alternative.
    """
    from node.features.audit.log.verification import export_verifier

    if not files and not _CA.exists():
        text = (
            "give the cluster's CA certificate with --ca: security/ca.crt in the data directory of any node"
        )
        raise exits.Stop(text + otherwise, exits.USAGE)
    found = []
    for file in files or (_CA,):
        try:
            found += export_verifier.read_authorities(file.read_bytes())
        except ValueError:
            raise exits.Stop(f"{file} does not contain a PEM certificate", exits.USAGE) from None
    return found
