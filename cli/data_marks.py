"""`data mark`: marks that are kept beside a workflow."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import asdict

import click

from cli.held import held_options
from cli.options import json_option, node_option
from cli.output import note, one_line, print_json, print_table, tell
from cli.questions import ask
from thaiyyal.marks import Marks


def _classes(
    context: click.Context, parameter: click.Parameter, values: Sequence[str]
) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for value in values:
        name, _, classes = value.rpartition("=")
        if not name or not classes:
            raise click.BadParameter(
                f"{value!r} is not {parameter.metavar}, as in email=personal", context, parameter
            )
        found.setdefault(name, []).extend(each.strip() for each in classes.split(","))
    return found


@click.command("mark")
@click.argument("workflow")
@click.option(
    "--subject",
    "subjects",
    metavar="EXPRESSION",
    multiple=True,
    help="Whom an execution is about: context.email. May be repeated.",
)
@click.option(
    "--class",
    "inputs",
    metavar="INPUT=CLASS",
    multiple=True,
    callback=_classes,
    help="The class of an input; * stands for all. May be repeated.",
)
@click.option(
    "--step",
    "steps",
    metavar="STEP=CLASS",
    multiple=True,
    callback=_classes,
    help="The class of what a step brings in. May be repeated.",
)
@click.option("--remove", is_flag=True, help="Keep no marks for it; what is sealed stays so.")
@held_options
@node_option
@json_option
def mark_command(
    workflow: str,
    subjects: tuple[str, ...],
    inputs: dict[str, list[str]],
    steps: dict[str, list[str]],
    remove: bool,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Mark a workflow's data without changing its file.

    The marks take the place of those kept before. Without options they are shown.
    """
    is_given = bool(subjects or inputs or steps)
    if remove and is_given:
        raise click.UsageError(
            "--remove takes all kept marks away; to keep some, give these without --remove"
        )
    if remove:
        ask(addresses, lambda client: client.marks.remove(workflow))
        text = f"no marks are kept for {workflow} any more; what is sealed stays so"
        tell(text, {"workflow": workflow, "removed": True}, as_json=as_json)
        return
    if is_given:
        marks = ask(
            addresses,
            lambda client: client.marks.put(workflow, subjects=subjects, inputs=inputs, steps=steps),
        )
    else:
        marks = ask(addresses, lambda client: client.marks.get(workflow))
    if as_json:
        print_json(asdict(marks))
        return
    _print_marks(marks)
    if is_given:
        note(f"for new executions; their way: thaiyyal-node workflows show {shlex.quote(workflow)} --data")


def _print_marks(marks: Marks) -> None:
    rows = [("subject", text, "") for text in marks.subjects]
    rows += [("input", name, ", ".join(classes)) for name, classes in marks.inputs.items()]
    rows += [("step", name, ", ".join(classes)) for name, classes in marks.steps.items()]
    print_table(("MARK", "OF", "CLASSES"), rows)
    for text in marks.warnings:
        note(f"warning: {one_line(text)}")
