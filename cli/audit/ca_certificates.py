"""`--ca`: the certificates by which a command checks what a cluster has signed."""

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
    help=f"The cluster's CA certificate, security/ca.crt of any node; may be repeated.  [default: {_CA}]",
)


def read_authorities(files: tuple[Path, ...], *, otherwise: str = "") -> list[Any]:
    """`otherwise`: what else one can do without any. Raises exits.Stop."""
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
            raise exits.Stop(f"{file} holds no certificate (PEM)", exits.USAGE) from None
    return found
