"""`templates update`."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Literal

import click

from cli import exits
from cli.files import read_object, read_workflow_file
from cli.held import held_options
from cli.options import json_option, node_option
from cli.output import note, one_line, print_json, print_table, value_text
from cli.questions import ask
from cli.templates.answers import asked, can_ask, parameter_option, parameters_in, read_answers, required_text
from cli.templates.lacks import lack_lines, mend_by_asking, mend_packages, reading_line
from cli.templates.origins import state_text
from cli.templates.results import register_line, schedule_line, tell_how_to_run, write_workflow
from cli.templates.showing import fetched, full_name
from cli.templates.using import Wishes, called_templates, make_called
from cli.workflow_git import change_lines, print_lines
from cli.workflow_git_files import as_received, as_sent
from thaiyyal.client import ApiError
from thaiyyal.templates import Answer, Updating
from workflow.versions.difference import ABSENT, Change, difference

Side = Literal["mine", "template"]


@click.command("update")
@click.argument("workflow_id", metavar="[ID]", required=False)
@parameter_option
@click.option("--dry-run", is_flag=True, help="Only show what would change.")
@click.option("--mine", metavar="CONFLICT", multiple=True, help="Keep your side there; `all`: at all others.")
@click.option(
    "--template", "theirs", metavar="CONFLICT", multiple=True, help="Take the template's side there."
)
@click.option(
    "--results", metavar="FILE", help='What steps of your own give in the samples: {"STEP": VALUE}.'
)
@click.option(
    "--output",
    metavar="FILE",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Write the result there, for Git or to be signed; the cluster is not changed.",
)
@click.option("--add-packages", is_flag=True, help="Add the packages that lack, without being asked.")
@click.option("--despite-lacks", is_flag=True, help="Also while connections, secrets or workflows lack.")
@click.option("--despite-samples", is_flag=True, help="Also if it does not pass the samples.")
@click.option("--hold", is_flag=True, help="Leave live where it is: nothing starts with this version yet.")
@click.option("--force", is_flag=True, help="Also if it breaks workflows or schedules that start it.")
@click.option("--yes", "-y", is_flag=True, help="Do not ask.")
@held_options
@node_option
@json_option
def update_command(
    workflow_id: str | None,
    typed: dict[str, str],
    dry_run: bool,
    mine: tuple[str, ...],
    theirs: tuple[str, ...],
    results: str | None,
    output: Path | None,
    add_packages: bool,
    despite_lacks: bool,
    despite_samples: bool,
    hold: bool,
    force: bool,
    yes: bool,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Bring what its template has changed into a workflow, and keep your own changes.

    Where both have changed one field, you choose. -p changes an answer. Without ID: the workflows that are made from
    templates, and which have a newer one.
    """
    if workflow_id is None:
        _list(addresses, as_json=as_json)
        return
    origin = ask(addresses, lambda client: client.templates.origin(workflow_id))
    if origin["state"] in ("withdrawn", "gone"):
        raise exits.Stop(one_line(f"{workflow_id} is {state_text(origin)}; it stays as it is"), exits.REFUSED)
    template = fetched(addresses, full_name(origin["origin"]))
    asks = can_ask(yes=yes, as_json=as_json) and not dry_run
    wishes = Wishes(addresses, asks, add_packages, despite_lacks, tries=True)
    own = {name: text for name, text in typed.items() if "." not in name}
    how = Updating(
        answers=read_answers(parameters_in(template), own),
        choices=_choices(mine, theirs),
        results=read_object(results, "results are an object, by step").value if results else {},
        hash=template["hash"],
    )
    update = _Update(wishes, workflow_id, template, how)
    if as_json and (dry_run or update.plan["is_current"]):
        print_json(update.plan)
        return
    if update.plan["is_current"]:
        note(one_line(f"{workflow_id} is up to date with {full_name(template)} {template['version']}"))
        return
    print_lines(_change_lines(update.plan, template), err=as_json)
    _warn_of_held(addresses, workflow_id, update.plan["version"])
    if line := reading_line(update.plan):
        note(line)
    if asks:
        update.ask_what_is_open()
    print_lines(_verdict_lines(update.plan), err=as_json)
    if dry_run:
        for line in lack_lines(addresses, template, update.plan["lacks"]):
            note(line)
        return
    update.check(despite_samples=despite_samples)
    if output is not None:
        _write(output, update.plan)
        if as_json:
            print_json(update.plan)
        return
    if not yes and not asks:
        raise click.UsageError(f"Update {workflow_id}? Nobody is there to be asked: add --yes.")
    if asks and not click.confirm(f"Update {workflow_id}?", err=True):
        raise exits.Stop("nothing was done", exits.NOT_OK)
    update.mend({name: text for name, text in typed.items() if name not in own})
    made = update.registered(Updating(despite_samples=despite_samples, hold=hold, force=force))
    _tell(made, as_json=as_json)


class _Update:
    """Of one workflow. `plan`: what the node would make, with all that is said so far."""

    def __init__(self, wishes: Wishes, id: str, template: Answer, how: Updating) -> None:
        self._wishes, self._id, self._template, self._how = wishes, id, template, how
        self.plan = self._call(Updating(dry_run=True))
        self._version = self.plan["version"]

    def _call(self, more: Updating) -> Answer:
        how = self._how | more
        try:
            return ask(self._wishes.addresses, lambda client: client.templates.update(self._id, **how))
        except ApiError as refusal:
            if names := [
                each["path"][8:] for each in refusal.problems if each["path"].startswith("answers.")
            ]:
                refusal.what_to_do = (
                    f"The new version does not take the answer of then: give -p {names[0]}=VALUE."
                )
            elif refusal.code == "unsigned":
                refusal.what_to_do = (
                    "Write it with --output FILE, sign that, and register it with --signature."
                )
            raise

    def ask_what_is_open(self) -> None:
        """New parameters, and conflicts; a choice may bring further ones."""
        new = {*(each["name"] for each in self.plan["added"]), *self.plan["unanswered"]} - self._how[
            "answers"
        ].keys()
        if parameters := [each for each in parameters_in(self._template) if each.name in new]:
            self._how["answers"] = {**self._how["answers"], **asked(self._wishes.addresses, parameters)}
            self.plan = self._call(Updating(dry_run=True))
        while conflict := next((each for each in self.plan["conflicts"] if not each["chosen"]), None):
            print_lines(_conflict_lines(conflict), err=True)
            typed = click.prompt("  Which stays", type=click.Choice(["mine", "template"]), err=True)
            side: Side = "mine" if typed == "mine" else "template"
            self._how["choices"] = {**self._how["choices"], conflict["key"]: side}
            self.plan = self._call(Updating(dry_run=True))

    def check(self, *, despite_samples: bool) -> None:
        """Ends the command while something is open."""
        plan, parameters = self.plan, parameters_in(self._template)
        lines = [
            f"- an answer: {required_text(each)}" for each in parameters if each.name in plan["unanswered"]
        ]
        lines += [
            one_line("- a choice: --mine {0} or --template {0}".format(shlex.quote(each["key"])))
            for each in plan["conflicts"]
            if not each["chosen"]
        ]
        if not despite_samples and not all(each["passed"] for each in plan["samples"]):
            advice = "--results FILE says what your own steps give; if it is meant to differ, give --despite-samples"
            lines.append(f"- to pass the samples: {advice}")
        if lines:
            raise exits.Stop(
                "\n".join([f"{self._id} stays as it is. The update needs:", *lines]), exits.NOT_OK
            )

    def mend(self, typed: dict[str, str]) -> None:
        """What the new version needs. `typed`: for the workflows that it calls."""
        wishes, template, lacks = self._wishes, self._template, self.plan["lacks"]
        if not lacks:
            return
        if mend_packages(wishes.addresses, template, lacks, asks=wishes.asks, add=wishes.add_packages):
            if wishes.asks:
                mend_by_asking(wishes.addresses, self._call(Updating(dry_run=True))["lacks"])
            for called in called_templates(wishes, template, lacks).values():
                make_called(wishes, called, self.plan["workflow"]["_template"]["answers"], typed, (self._id,))
        lacks = self._call(Updating(dry_run=True))["lacks"]
        if lacks and not wishes.despite_lacks:
            lines = [
                f"{self._id} stays as it is. The new version lacks:",
                *lack_lines(wishes.addresses, template, lacks),
            ]
            raise exits.Stop("\n".join(lines), exits.NOT_OK)

    def registered(self, more: Updating) -> Answer:
        """Only in the place of the version that was shown."""
        fixed = Updating(if_version=self._version, despite_lacks=self._wishes.despite_lacks)
        return {**self.plan, **self._call(more | fixed)}


def _warn_of_held(addresses: list[str], id: str, live: int) -> None:
    """Of a version that somebody has registered, and not released yet."""
    newest = ask(addresses, lambda client: client.get_workflow(id)).newest_version or live
    if newest > live and not ask(addresses, lambda client: client.get_workflow(f"{id}@{newest}")).turned_back:
        text = f"version {newest} is not live, and what it changes does not come along"
        note(f"warning: {text}; to keep that, first: thaiyyal-node workflows release {id}@{newest}")


def _choices(mine: Sequence[str], theirs: Sequence[str]) -> dict[str, Side]:
    for key in set(mine) & set(theirs):
        raise click.UsageError(f"{key} is given to --mine and to --template")
    sides: dict[Side, Sequence[str]] = {"mine": mine, "template": theirs}
    return {"*" if key == "all" else key: side for side, keys in sides.items() for key in keys}


def _change_lines(plan: Answer, template: Answer) -> Iterator[str]:
    versions = f"{plan['from']['version']} -> {plan['to']['version']}"
    yield f"{plan['id']} version {plan['version']}, {full_name(template)} {versions}"
    for title, changes in (("the template changes", "template_changes"), ("you have changed", "own_changes")):
        yield f"{title}:{' nothing in the workflow' * (not plan[changes])}"
        yield from (f"  {line}" for line in change_lines([*map(_change, plan[changes])]))
    for each in plan["added"]:
        yield f"new parameter {each['name']}: {each['title']}{' (required)' * each['required']}"
    for name in plan["vanished"]:
        yield f"the parameter {name} has gone; an answer to it counts as a change of yours"


def _change(change: Answer) -> Change:
    told = as_received(change)
    return Change(
        told["of"], told["name"], told["field"], told.get("before", ABSENT), told.get("after", ABSENT)
    )


def _verdict_lines(plan: Answer) -> Iterator[str]:
    for each in plan["conflicts"]:
        yield from [f"at {each['key']} stays: {each['chosen']}"] if each["chosen"] else _conflict_lines(each)
    for each in plan["samples"]:
        verdict = "passed" if each["passed"] else "fails"
        yield f"{'! ' * (not each['passed'])}sample {each['name']}: {verdict}{', ' * bool(each['why'])}{each['why']}"


def _conflict_lines(conflict: Answer) -> Iterator[str]:
    yield f"! conflict {conflict['key']}: {conflict['why']}"
    for side in ("mine", "template") if "mine" in conflict or "template" in conflict else ():
        yield f"    {side + ':':10}{value_text(conflict[side], width=2000) if side in conflict else '(removed)'}"


def _write(path: Path, plan: Answer) -> None:
    """A file that has more than is registered would lose that."""
    workflow: dict[str, Any] = plan["workflow"]
    if path.exists():
        written = as_sent(str(path), read_workflow_file(str(path)).json)
        before = as_received(plan["before"])
        if "packages" not in written and "packages" in before:  # the cluster has filled them in
            del before["packages"]
            workflow = {key: value for key, value in workflow.items() if key != "packages"}
        if difference(before, written):
            text = (
                f"{path} is not what is registered as {plan['id']}: register it first, or name another file"
            )
            raise exits.Stop(text, exits.NOT_OK)
    write_workflow(path, workflow)
    note(one_line(f"{path} is written; register it: {register_line(path, plan['id'])}"))


def _tell(made: Answer, *, as_json: bool) -> None:
    id, registered = made["id"], made["registered"]
    if as_json:
        print_json(made)
    elif registered is not None:
        click.echo(f"{id} version {registered['version']}")
    if registered is None:
        note(f"{id} is up to date: somebody has updated it meanwhile")
        return
    tell_how_to_run(registered, made["workflow"])
    if registered.get("live_version") == registered["version"]:
        note(f"undo it: thaiyyal-node workflows rollback {id} --from {registered['version']}")
    if made["schedule"]:
        note(
            f"the template suggests another schedule; yours is not changed: {schedule_line(id, made['schedule'])}"
        )


def _list(addresses: list[str], *, as_json: bool) -> None:
    found = ask(addresses, lambda client: client.templates.origins())
    if as_json:
        print_json({"workflows": found})
    elif not found:
        note("no workflow is made from a template; find one: thaiyyal-node templates search")
    else:
        rows = [
            (
                each["id"],
                full_name(each["origin"]),
                each["origin"]["version"],
                each["state"],
                each["withdrawn"] or (each["newest"]["version"] if each["state"] == "newer" else ""),
            )
            for each in found
        ]
        print_table(("WORKFLOW", "TEMPLATE", "VERSION", "STATE", "NOW"), rows, whole=("WORKFLOW",))
