"""Convert workflows from n8n, Airflow and other engines.

The supported formats are n8n, Node-RED, Step Functions, Serverless Workflow and Airflow. The command needs no node and
runs no code from the file. Its report lists each part as the same, different, or not carried over. Credentials are
never imported.

The exit status is 1 if any part is not carried over.

\b
Example:
  thaiyyal-node workflows import n8n-export.json --output workflows
"""

from __future__ import annotations

import sys
from pathlib import Path

import click

from cli.common import exits
from cli.common.options import json_option
from node.features.importers.converters.engines import ENGINES

PARENT = "workflows"


@click.command()
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True))
@click.option(
    "--output",
    "-o",
    "folder",
    metavar="FOLDER",
    type=click.Path(file_okay=False, path_type=Path),
    default="imported",
    show_default=True,
    help="Folder for the converted workflows.",
)
@click.option(
    "--from",
    "engine",
    type=click.Choice([each.replace("_", "-") for each in ENGINES]),
    help="Engine that the file comes from, if it cannot be detected.",
)
@click.option("--force", is_flag=True, help="Overwrite existing files that differ.")
@json_option
def command(file: str, folder: Path, engine: str | None, force: bool, as_json: bool) -> None:
    import msgspec

    from cli.importers import output
    from cli.ui.output import print_json
    from cli.ui.text import one_line
    from node.features.importers.converters.pipeline import import_source
    from node.features.importers.converters.report import SOURCE_BYTES_MAX, NotImportable

    try:
        with click.open_file(file, "rb") as source:
            content = source.read(SOURCE_BYTES_MAX + 1)
    except OSError as error:
        raise exits.Stop(f"{file} cannot be read: {error.strerror}", exits.USAGE) from None
    try:
        imported = import_source(content, "" if file == "-" else file, engine and engine.replace("-", "_"))
    except NotImportable as error:
        hint = " with --from" if str(error).endswith("name its engine") else ""
        raise exits.Stop(one_line(f"{file} cannot be imported: {error}{hint}"), exits.NOT_OK) from None
    written = output.write_imported_files(
        imported, folder, source=None if file == "-" else Path(file), force=force
    )
    if as_json:
        report = {
            key: msgspec.to_builtins(getattr(imported, key)) for key in ("engine", "constructs", "to_make")
        }
        print_json({**report, "whole": imported.is_complete, "written": [str(path) for path in written]})
    else:
        output.print_import_report(imported, file, folder, written)
    if not imported.is_complete:
        sys.exit(exits.NOT_OK)
