"""`debug inspect --export`: exports an execution from a cluster to a file."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Sequence

from cli.common import exits
from cli.common.node_calls import call_node
from cli.debugging.bundle_encryption import encrypt_bundle, parse_recipients
from cli.debugging.bundle_files import create_private_file
from cli.debugging.time_travel.bundle_messages import export_summary_json, export_summary_line, omission_lines
from cli.ui.output import note, report_result
from node.features.debugging.bundles.format.file import BundleInvalid, unpack_bundle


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
    """Export a bundle to `path`, or to standard output for `-`.

    The keys and the file are checked first, because the node records every export request in the audit log.
    """
    if path == "-" and (as_json or sys.stdout.isatty()):
        raise exits.Stop(
            "`--export -` needs a pipe, and cannot be combined with --json: name a file", exits.USAGE
        )
    recipients = parse_recipients(keys)
    with (
        contextlib.nullcontext(sys.stdout.buffer)
        if path == "-"
        else create_private_file(path, replaces=replaces)
    ) as file:
        data = call_node(
            addresses, lambda client: client.debug_bundle(execution_id, values=list(values), logs=True)
        )
        try:
            bundle = unpack_bundle(data)
        except BundleInvalid as error:
            problem = f"the bundle was not saved, because it cannot be opened here: {error.message}"
            raise exits.Stop(problem, exits.NOT_OK) from None
        content = encrypt_bundle(data, recipients) if recipients else data
        file.write(content)
        file.flush()
    name, about = "standard output" if path == "-" else path, {"size": len(content), "keys": len(recipients)}
    report_result(
        export_summary_line(name, bundle, **about),
        export_summary_json(path, bundle, **about),
        as_json=as_json,
    )
    for line in () if as_json else omission_lines(bundle):
        note(line)
