"""The `templates publish` command. The work is in `publication.py`, which is imported on demand."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from cli.common.options import json_option, node_option
from cli.templates.answers import can_prompt
from cli.templates.check_command import is_node_named, require_detect_secrets

_FILE = click.Path(exists=True, dir_okay=False, path_type=Path)


def _parse_assignments(
    context: click.Context, parameter: click.Parameter, values: tuple[str, ...]
) -> dict[str, str]:
    if not all(each.partition("=")[0] and "=" in each for each in values):
        raise click.BadParameter(f"write {parameter.metavar}")
    return dict(each.split("=", 1) for each in values)


def _parse_argument_pairs(
    context: click.Context, parameter: click.Parameter, values: tuple[Any, ...]
) -> dict[str, str]:
    if not all(first for first, _ in values):
        raise click.BadParameter(f"write {parameter.metavar}, with a first value that is not empty")
    return dict(values)


@click.command("publish")
@click.argument("workflow")
@click.option(
    "--output",
    "-o",
    "folder",
    metavar="FOLDER",
    required=True,
    type=click.Path(file_okay=False, path_type=Path),
    help="The catalogue folder. It is created if it does not exist.",
)
@click.option("--name", help="The template's name.  [default: the workflow's id]")
@click.option("--title", help="The template's title.  [default: the workflow's name]")
@click.option("--description", help="A one-sentence description of the template.")
@click.option("--tag", "tags", multiple=True, help="A tag for searches. May be repeated.")
@click.option("--license", "--licence", "licence", help="The license, such as MIT. Required the first time.")
@click.option("--version", help="The template's version.  [default: 1.0.0, then the next version]")
@click.option(
    "--execution",
    "executions",
    metavar="[NAME=]ID",
    multiple=True,
    help="Create a sample from this execution.",
)
@click.option(
    "--sample", "samples", metavar="FILE", type=_FILE, multiple=True, help="Add this file as a sample."
)
@click.option("--schedule", metavar="NAME", help="Include this schedule as the suggested trigger.")
@click.option(
    "--rename",
    metavar="OLD=NEW",
    multiple=True,
    callback=_parse_assignments,
    help="Rename a proposed parameter.",
)
@click.option(
    "--decline",
    metavar="NAME",
    multiple=True,
    help="Decline a proposed parameter, so its value stays in the workflow.",
)
@click.option(
    "--set",
    "values",
    metavar="[SAMPLE:]PLACE=VALUE",
    multiple=True,
    callback=_parse_assignments,
    help="Replace a value in the new samples with JSON, text or @FILE.",
)
@click.option(
    "--replace",
    metavar="OLD NEW",
    nargs=2,
    multiple=True,
    callback=_parse_argument_pairs,
    help="Replace this text in every string of the new samples.",
)
@click.option(
    "--allow",
    metavar="VALUE WHY",
    nargs=2,
    multiple=True,
    callback=_parse_argument_pairs,
    help="Allow a value that the check reports by mistake, and record why.",
)
@click.option(
    "--allow-untested",
    "untaken",
    metavar="STEP:PORT WHY",
    nargs=2,
    multiple=True,
    callback=_parse_argument_pairs,
    help="Allow a branch that no sample covers, and record why.",
)
@click.option(
    "--vault/--no-vault",
    default=None,
    help="Search the template for the node's stored secrets.  [default: on if a node is used]",
)
@click.option(
    "--sign",
    "private_key",
    metavar="PRIVATE_KEY",
    type=_FILE,
    help="Sign the catalogue's index with this SSH key.",
)
@click.option("--dry-run", is_flag=True, help="Show and check the template without writing it.")
@click.option("--yes", "-y", is_flag=True, help="Do not prompt, and accept the values of the new samples.")
@node_option
@json_option
def publish_command(workflow: str, vault: bool | None, **options: Any) -> None:
    """Publish a workflow as a template in a catalogue folder.

    WORKFLOW is a registered workflow or a file. Connections, URLs, file names and queue names become parameters.
    Workflows that it calls are published too, and the catalogue's index is updated. If `templates check` would fail,
    nothing is written and the exit status is 1.

    Publishing again increments the version and preserves the README, parameters and samples. Options that name a single
    item may be repeated.

    \b
    Example:
      thaiyyal-node templates publish checkout -o flows --license MIT \\
        --sample paid.json
    """
    require_detect_secrets()
    from cli.templates.publication import TemplatePublisher
    from cli.templates.publish_options import PublishOptions

    is_file = workflow == "-" or Path(workflow).is_file() or workflow.endswith((".json", ".yaml", ".yml"))
    has_node = bool(not is_file or options["executions"] or options["schedule"] or vault or is_node_named())
    interactive = can_prompt(yes=options["yes"], as_json=options["as_json"]) and workflow != "-"
    publish_options = PublishOptions(
        has_node=has_node, vault=has_node and vault is not False, asks=interactive, **options
    )
    TemplatePublisher(publish_options).publish(workflow, is_file=is_file)
