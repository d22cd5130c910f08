"""`debug --export`: an execution out of its cluster, into a file."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Sequence

from cli import exits
from cli.bundle_files import new_file
from cli.bundle_seals import recipients_of, sealed
from cli.debug.about_bundles import lacking_lines, made_document, made_line
from cli.output import note, tell
from cli.questions import ask
from node.bundles.file import BundleInvalid, unpacked


def export_to(
    path: str,
    addresses: list[str],
    execution_id: str,
    *,
    values: Sequence[str],
    keys: Sequence[str],
    replaces: bool,
    as_json: bool,
) -> None:
    """`path` `-`: to standard output. The node is asked, and so records an export, only when keys and file will do."""
    if path == "-" and (as_json or sys.stdout.isatty()):
        raise exits.Stop("`--export -` is for a pipe, and goes without --json: name a file", exits.USAGE)
    recipients = recipients_of(keys)
    with (
        contextlib.nullcontext(sys.stdout.buffer) if path == "-" else new_file(path, replaces=replaces)
    ) as file:
        data = ask(addresses, lambda client: client.bundle(execution_id, values=list(values), logs=True))
        try:
            bundle = unpacked(data)
        except BundleInvalid as error:
            problem = f"the node's bundle is not written, as it cannot be opened here: {error.message}"
            raise exits.Stop(problem, exits.NOT_OK) from None
        content = sealed(data, recipients) if recipients else data
        file.write(content)
        file.flush()
    name, about = "standard output" if path == "-" else path, {"size": len(content), "keys": len(recipients)}
    tell(made_line(name, bundle, **about), made_document(path, bundle, **about), as_json=as_json)
    for line in () if as_json else lacking_lines(bundle):
        note(line)
