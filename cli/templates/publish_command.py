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
        raise click.BadParameter(f"write {parameter.metavar}, of which the first is not empty")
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
    help="The catalogue; it is made if it is not there.",
)
@click.option("--name", help="Of the template.  [default: the workflow's id]")
@click.option("--title", help="[default: the workflow's name]")
@click.option("--description", help="A sentence for its card.")
@click.option("--tag", "tags", multiple=True, help="May be repeated.")
@click.option("--licence", "--license", "licence", help="Such as MIT; needed the first time.")
@click.option("--version", help="[default: 1.0.0, then the next]")
@click.option("--execution", "executions", metavar="[NAME=]ID", multiple=True, help="Make a sample of it.")
@click.option("--sample", "samples", metavar="FILE", type=_FILE, multiple=True, help="Take this as a sample.")
@click.option("--schedule", metavar="NAME", help="Suggest what this schedule says, to start it.")
@click.option(
    "--rename", metavar="OLD=NEW", multiple=True, callback=_parse_assignments, help="A proposed parameter."
)
@click.option("--decline", metavar="NAME", multiple=True, help="A proposed parameter: its value stays.")
@click.option(
    "--set",
    "values",
    metavar="[SAMPLE:]PLACE=VALUE",
    multiple=True,
    callback=_parse_assignments,
    help="A made-up value in new samples: JSON, a text or @FILE.",
)
@click.option(
    "--replace",
    metavar="OLD NEW",
    nargs=2,
    multiple=True,
    callback=_parse_argument_pairs,
    help="In all texts of new samples.",
)
@click.option(
    "--allow",
    metavar="VALUE WHY",
    nargs=2,
    multiple=True,
    callback=_parse_argument_pairs,
    help="A false alarm.",
)
@click.option(
    "--untaken",
    metavar="STEP:PORT WHY",
    nargs=2,
    multiple=True,
    callback=_parse_argument_pairs,
    help="A branch that needs no sample.",
)
@click.option(
    "--vault/--no-vault", default=None, help="Have the node look for its secrets.  [default: if one is asked]"
)
@click.option(
    "--sign", "private_key", metavar="PRIVATE_KEY", type=_FILE, help="As for `templates catalogues index`."
)
@click.option("--dry-run", is_flag=True, help="Show and check, and write nothing.")
@click.option(
    "--yes", "-y", is_flag=True, help="Ask nothing, and take the values of new samples as they are shown."
)
@node_option
@json_option
def publish_command(workflow: str, vault: bool | None, **options: Any) -> None:
    """Publish a workflow as a template in a catalogue folder.

    WORKFLOW is a registered workflow or a file. Connections, addresses, file names and queue names become parameters.
    Workflows that it calls are published too, and the catalogue's index is updated. If `templates check` would fail,
    nothing is written and the exit status is 1.

    Publishing again increments the version and preserves the README, parameters and samples. Options that name a single
    item may be repeated.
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
