"""The `privacy classify` and `privacy reclassify` commands, which classify data and re-encrypt older executions."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Iterator, Sequence

import click

from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.consent import with_consent
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option, yes_option
from cli.privacy.erasure import run_scrub, scrub_text
from cli.ui.output import note, print_json, print_table, report_result
from cli.ui.text import one_line
from thaiyyal._transport.decoding import encode
from thaiyyal.api.privacy.classification import Classification, ReencryptionResult
lazy from cli.ui.consoles import out_console


def _classes(
    context: click.Context, parameter: click.Parameter, values: Sequence[str]
) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for value in values:
        name, _, classes = value.rpartition("=")
        if not name or not classes:
            raise click.BadParameter(
                f"{value!r} is not {parameter.metavar}, such as email=personal", context, parameter
            )
        found.setdefault(name, []).extend(each.strip() for each in classes.split(","))
    return found


@click.command("classify")
@click.argument("workflow")
@click.option(
    "--subject",
    "subjects",
    metavar="EXPRESSION",
    multiple=True,
    help="The data subject of an execution, such as context.email. May be repeated.",
)
@click.option(
    "--class",
    "inputs",
    metavar="INPUT=CLASS",
    multiple=True,
    callback=_classes,
    help="Data class of an input; use * for all inputs. May be repeated.",
)
@click.option(
    "--step",
    "steps",
    metavar="STEP=CLASS",
    multiple=True,
    callback=_classes,
    help="Data class of a step's output. May be repeated.",
)
@click.option(
    "--remove",
    is_flag=True,
    help="Remove the stored and inherited classification. Encrypted values stay encrypted.",
)
@change_request_options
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
    """Classify a workflow's data without changing its definition.

    The options replace the previously stored classification. Without options, the command shows it.

    \b
    Example:
      thaiyyal-node privacy classify signup \\
          --subject context.email --class email=personal
    """
    is_given = bool(subjects or inputs or steps)
    if remove and is_given:
        raise click.UsageError(
            "--remove deletes the whole stored classification; to keep part of it, give that part without --remove"
        )
    if remove:
        call_node(addresses, lambda client: client.classification.remove(workflow))
        text = (
            f"removed the stored and inherited classification of {workflow}; encrypted values stay encrypted"
        )
        report_result(text, {"workflow": workflow, "removed": True}, as_json=as_json)
        return
    if is_given:
        classification = call_node(
            addresses,
            lambda client: client.classification.put(workflow, subjects=subjects, inputs=inputs, steps=steps),
        )
    else:
        classification = call_node(addresses, lambda client: client.classification.get(workflow))
    if as_json:
        print_json(encode(classification))
        return
    _print_classification(classification)
    if is_given:
        note(
            "the classification applies to new executions; apply it to older ones with: "
            f"thaiyyal-node privacy reclassify {shlex.quote(workflow)}"
        )


def _print_classification(classification: Classification) -> None:
    rows = [("subject", text, "") for text in classification.subjects]
    rows += [("input", name, ", ".join(classes)) for name, classes in classification.inputs.items()]
    rows += [("step", name, ", ".join(classes)) for name, classes in classification.steps.items()]
    print_table(("KIND", "NAME", "CLASSES"), rows)
    for text in classification.warnings:
        note(f"warning: {one_line(text)}")


@click.command("reclassify")
@click.argument("workflow")
@click.option("--dry-run", is_flag=True, help="Show what would be re-encrypted, without changing anything.")
@yes_option
@change_request_options
@node_option
@json_option
def reseal_command(workflow: str, dry_run: bool, yes: bool, addresses: list[str], as_json: bool) -> None:
    """Apply a workflow's current classification to its ended executions.

    The command re-encrypts the executions that lack the classification, and then scrubs the disks. Their log lines are
    deleted. Data that is past its retention period is erased, which you must confirm. It is
    safe to interrupt the command and run it again.

    The exit status is 1 if an execution cannot be re-encrypted, and 7 if some have not ended or a voter is unreachable.

    \b
    Example:
      thaiyyal-node privacy reclassify signup --dry-run
    """

    def on_page(so_far: ReencryptionResult) -> None:
        note(f"{_executions(so_far.encrypted + so_far.unchanged)} so far")

    def send(is_confirmed: bool) -> ReencryptionResult:
        return call_node(
            addresses,
            lambda client: client.classification.reclassify(
                workflow, dry_run=dry_run, erase_expired=is_confirmed, on_page=on_page
            ),
        )

    done = with_consent(send, yes)
    for line in [] if as_json else _reencryption_lines(done, "to re-encrypt" if dry_run else "re-encrypted"):
        out_console().print(one_line(line))
    # Always scrub, because an earlier run may have been interrupted before its scrub.
    scrub = None if dry_run else call_node(addresses, run_scrub)
    if as_json:
        print_json({**encode(done), "scrub": scrub and encode(scrub)})
    elif scrub is None:
        note("nothing was changed; re-encrypting deletes the log lines of these executions")
    else:
        note(scrub_text(scrub))
        note(
            "earlier backups still contain the old values; create a new backup, and delete the old ones when you can"
        )
    if done.failed:
        sys.exit(exits.NOT_OK)
    if scrub is not None and (done.later or scrub.waits_for):
        sys.exit(exits.WAITS)


def _reencryption_lines(done: ReencryptionResult, verb: str) -> Iterator[str]:
    yield (
        f"{_executions(done.encrypted)} {verb}"
        + f", {done.unchanged:,} already had this classification" * bool(done.unchanged)
    )
    if done.past_time:
        yield f"{done.past_time:,} past the retention period of a class, whose values are erased after re-encryption"
    if done.without_subject:
        ids = _abbreviate_ids(done.without_subject_ids, done.without_subject)
        yield f"{done.without_subject:,} cannot be found by subject, because their subject cannot be computed: {ids}"
    if done.later:
        yield f"{done.later:,} not ended yet, left for a later run: {_abbreviate_ids(done.later_ids, done.later)}"
    if done.payloads_staying:
        yield f"large values left unchanged (uploads, or used by other executions): {done.payloads_staying:,}"
    if done.failed:
        yield f"{done.failed:,} cannot be re-encrypted:"
        yield from (f"- {id}: {why}" for id, why in done.failures.items())


def _executions(count: int) -> str:
    return f"{count:,} execution{'s' * (count != 1)}"


def _abbreviate_ids(ids: Sequence[str], count: int) -> str:
    return ", ".join(ids[:5]) + (f" and {count - 5:,} more" if count > 5 else "")
