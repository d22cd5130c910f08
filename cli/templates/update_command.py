"""The `templates update` command."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Literal

import click

from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.files import read_object
from cli.common.node_calls import call_node
from cli.common.options import confirm, json_option, node_option, yes_option
from cli.templates.answers import (
    can_prompt,
    parameter_option,
    parameters_in,
    prompt_for_answers,
    read_answers,
    required_option_hint,
)
from cli.templates.browse import fetch_template, full_name
from cli.templates.missing_requirements import (
    install_missing_packages,
    missing_requirement_lines,
    prompt_for_missing,
    secrets_notice,
)
from cli.templates.origins import state_text
from cli.templates.results import print_run_hint, register_line, schedule_line, write_workflow
from cli.templates.use_command import UseOptions, called_templates, create_called_workflow
from cli.ui.output import note, print_json, print_table
from cli.ui.text import one_line, value_text
from cli.workflows.definition_files import normalized_tree, payload_tree
from cli.workflows.diff_and_merge import change_lines, print_lines
from node.language.versions.difference import ABSENT, DefinitionChange, diff_definitions
from thaiyyal.api.templates.calls import JsonObject, TemplateUpdateOptions
from thaiyyal.client import ApiError

Side = Literal["mine", "template"]


@click.command("update")
@click.argument("workflow_id", metavar="[ID]", required=False)
@parameter_option
@click.option("--dry-run", is_flag=True, help="Only show what would change.")
@click.option(
    "--mine",
    metavar="CONFLICT",
    multiple=True,
    help="Keep your change in this conflict. `all` means all remaining conflicts.",
)
@click.option(
    "--template",
    "theirs",
    metavar="CONFLICT",
    multiple=True,
    help="Use the template's change in this conflict.",
)
@click.option(
    "--results",
    metavar="FILE",
    help='Mock results for the steps that you added, for use in the samples: {"STEP": VALUE}.',
)
@click.option(
    "--output",
    "-o",
    metavar="FILE",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Write the workflow to this file, for Git or signing, and do not change the cluster.",
)
@click.option(
    "--add-integrations",
    "add_packages",
    is_flag=True,
    help="Add missing integrations without prompting.",
)
@click.option(
    "--allow-missing",
    "despite_lacks",
    is_flag=True,
    help="Continue even if connections, secrets or workflows are missing.",
)
@click.option(
    "--allow-failed-samples", "despite_samples", is_flag=True, help="Update even if a sample fails."
)
@click.option("--stage", "hold", is_flag=True, help="Register the new version without making it live.")
@click.option(
    "--force", is_flag=True, help="Update even if that breaks workflows or schedules that start it."
)
@yes_option
@change_request_options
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
    """Update a workflow from its template, preserving your edits.

    If you and the template changed the same field, you choose which side wins. Use -p to change a parameter value.
    Without ID, lists the workflows that were created from templates and shows which can be updated.

    \b
    Examples:
      thaiyyal-node templates update
      thaiyyal-node templates update checkout --dry-run
    """
    if workflow_id is None:
        _list_origins(addresses, as_json=as_json)
        return
    origin = call_node(addresses, lambda client: client.templates.origin(workflow_id))
    if origin["state"] in ("withdrawn", "gone"):
        raise exits.Stop(
            one_line(f"{workflow_id} is {state_text(origin)}; it was not changed"), exits.REFUSED
        )
    template = fetch_template(addresses, full_name(origin["origin"]))
    interactive = can_prompt(yes=yes, as_json=as_json) and not dry_run
    options = UseOptions(addresses, interactive, add_packages, despite_lacks, runs_samples=True)
    own = {name: text for name, text in typed.items() if "." not in name}
    request = TemplateUpdateOptions(
        parameters=read_answers(parameters_in(template), own),
        choices=_choices(mine, theirs),
        results=read_object(results, "results must be an object with step ids as keys").value
        if results
        else {},
        hash=template["hash"],
    )
    update = _UpdateSession(options, workflow_id, template, request)
    if as_json and (dry_run or update.plan["is_current"]):
        print_json(update.plan)
        return
    if update.plan["is_current"]:
        note(one_line(f"{workflow_id} is up to date with {full_name(template)} {template['version']}"))
        return
    print_lines(_change_lines(update.plan, template), err=as_json)
    _warn_about_staged_version(addresses, workflow_id, update.plan["version"])
    if line := secrets_notice(update.plan):
        note(line)
    if interactive:
        update.prompt_for_unresolved()
    print_lines(_verdict_lines(update.plan), err=as_json)
    if dry_run:
        for line in missing_requirement_lines(addresses, template, update.plan["lacks"]):
            note(line)
        return
    update.check(despite_samples=despite_samples)
    if output is not None:
        _write(output, update.plan)
        if as_json:
            print_json(update.plan)
        return
    confirm(f"Update {workflow_id}?", yes)
    update.set_up_requirements({name: text for name, text in typed.items() if name not in own})
    result = update.register(TemplateUpdateOptions(despite_samples=despite_samples, stage=hold, force=force))
    _print_result(result, as_json=as_json)


class _UpdateSession:
    """The update of one workflow. `plan` is the node's dry-run result for the answers and choices so far."""

    def __init__(
        self, options: UseOptions, id: str, template: JsonObject, request: TemplateUpdateOptions
    ) -> None:
        self._options, self._id, self._template, self._request = options, id, template, request
        self.plan = self._call(TemplateUpdateOptions(dry_run=True))
        self._version = self.plan["version"]

    def _call(self, more: TemplateUpdateOptions) -> JsonObject:
        request = self._request | more
        try:
            return call_node(
                self._options.addresses, lambda client: client.templates.update(self._id, **request)
            )
        except ApiError as refusal:
            if names := [
                each["path"][8:] for each in refusal.problems if each["path"].startswith("answers.")
            ]:
                refusal.what_to_do = (
                    f"The new version does not accept the previous value: pass -p {names[0]}=VALUE."
                )
            elif refusal.code == "unsigned":
                refusal.what_to_do = (
                    "Write it with --output FILE, sign the file, and register it with --signature."
                )
            raise

    def prompt_for_unresolved(self) -> None:
        """Prompt for new parameters and unresolved conflicts. A choice may cause further conflicts."""
        new = {*(each["name"] for each in self.plan["added"]), *self.plan["unanswered"]} - self._request[
            "parameters"
        ].keys()
        if parameters := [each for each in parameters_in(self._template) if each.name in new]:
            self._request["parameters"] = {
                **self._request["parameters"],
                **prompt_for_answers(self._options.addresses, parameters),
            }
            self.plan = self._call(TemplateUpdateOptions(dry_run=True))
        while conflict := next((each for each in self.plan["conflicts"] if not each["chosen"]), None):
            print_lines(_conflict_lines(conflict), err=True)
            typed = click.prompt("  Keep which version", type=click.Choice(["mine", "template"]), err=True)
            side: Side = "mine" if typed == "mine" else "template"
            self._request["choices"] = {**self._request["choices"], conflict["key"]: side}
            self.plan = self._call(TemplateUpdateOptions(dry_run=True))

    def check(self, *, despite_samples: bool) -> None:
        """Exit the command if answers or choices are missing, or if a sample fails."""
        plan, parameters = self.plan, parameters_in(self._template)
        lines = [
            f"- a parameter: {required_option_hint(each)}"
            for each in parameters
            if each.name in plan["unanswered"]
        ]
        lines += [
            one_line("- a choice: --mine {0} or --template {0}".format(shlex.quote(each["key"])))
            for each in plan["conflicts"]
            if not each["chosen"]
        ]
        if not despite_samples and not all(each["passed"] for each in plan["samples"]):
            advice = (
                "mock your own steps with --results FILE, or add --allow-failed-samples if this is intended"
            )
            lines.append(f"- to pass the samples: {advice}")
        if lines:
            raise exits.Stop(
                "\n".join([f"{self._id} was not changed. The update needs:", *lines]), exits.NOT_OK
            )

    def set_up_requirements(self, typed: dict[str, str]) -> None:
        """Set up the new version's missing requirements. `typed` holds `-p` values for the called workflows."""
        options, template, missing = self._options, self._template, self.plan["lacks"]
        if not missing:
            return
        if install_missing_packages(
            options.addresses, template, missing, interactive=options.interactive, add=options.add_packages
        ):
            if options.interactive:
                prompt_for_missing(
                    options.addresses, self._call(TemplateUpdateOptions(dry_run=True))["lacks"]
                )
            for called in called_templates(options, template, missing).values():
                create_called_workflow(
                    options, called, self.plan["workflow"]["_template"]["answers"], typed, (self._id,)
                )
        missing = self._call(TemplateUpdateOptions(dry_run=True))["lacks"]
        if missing and not options.despite_lacks:
            lines = [
                f"{self._id} was not changed. The new version needs:",
                *missing_requirement_lines(options.addresses, template, missing),
            ]
            raise exits.Stop("\n".join(lines), exits.NOT_OK)

    def register(self, more: TemplateUpdateOptions) -> JsonObject:
        """Register the update, provided that the workflow is still at the version that was shown."""
        fixed = TemplateUpdateOptions(if_version=self._version, despite_lacks=self._options.despite_lacks)
        return {**self.plan, **self._call(more | fixed)}


def _warn_about_staged_version(addresses: list[str], id: str, live: int) -> None:
    """Warn if a newer version is registered but not yet released, because the update omits its changes."""
    newest = call_node(addresses, lambda client: client.get_workflow(id)).newest_version or live
    if (
        newest > live
        and not call_node(addresses, lambda client: client.get_workflow(f"{id}@{newest}")).rolled_back
    ):
        text = f"version {newest} is not live, so this update omits its changes"
        note(f"warning: {text}; to include them, first run: thaiyyal-node workflows release {id}@{newest}")


def _choices(mine: Sequence[str], theirs: Sequence[str]) -> dict[str, Side]:
    for key in set(mine) & set(theirs):
        raise click.UsageError(f"{key} cannot be given to both --mine and --template")
    sides: dict[Side, Sequence[str]] = {"mine": mine, "template": theirs}
    return {"*" if key == "all" else key: side for side, keys in sides.items() for key in keys}


def _change_lines(plan: JsonObject, template: JsonObject) -> Iterator[str]:
    versions = f"{plan['from']['version']} -> {plan['to']['version']}"
    yield f"{plan['id']} version {plan['version']}, {full_name(template)} {versions}"
    for title, changes in (("the template changes", "template_changes"), ("you have changed", "own_changes")):
        yield f"{title}:{' nothing in the workflow' * (not plan[changes])}"
        yield from (f"  {line}" for line in change_lines([*map(_change, plan[changes])]))
    for each in plan["added"]:
        yield f"new parameter {each['name']}: {each['title']}{' (required)' * each['required']}"
    for name in plan["vanished"]:
        yield f"the parameter {name} was removed; a value that you set for it counts as your own edit"


def _change(change: JsonObject) -> DefinitionChange:
    fields = payload_tree(change)
    return DefinitionChange(
        fields["of"],
        fields["name"],
        fields["field"],
        fields.get("before", ABSENT),
        fields.get("after", ABSENT),
    )


def _verdict_lines(plan: JsonObject) -> Iterator[str]:
    for each in plan["conflicts"]:
        yield from (
            [f"conflict {each['key']} resolved with: {each['chosen']}"]
            if each["chosen"]
            else _conflict_lines(each)
        )
    for each in plan["samples"]:
        verdict = "passed" if each["passed"] else "fails"
        yield f"{'! ' * (not each['passed'])}sample {each['name']}: {verdict}{', ' * bool(each['why'])}{each['why']}"


def _conflict_lines(conflict: JsonObject) -> Iterator[str]:
    yield f"! conflict {conflict['key']}: {conflict['why']}"
    for side in ("mine", "template") if "mine" in conflict or "template" in conflict else ():
        yield f"    {side + ':':10}{value_text(conflict[side], width=2000) if side in conflict else '(removed)'}"


def _write(path: Path, plan: JsonObject) -> None:
    """Write the updated workflow. Exits if the file has unregistered edits, which would be lost."""
    workflow: dict[str, Any] = plan["workflow"]
    if path.exists():
        written = normalized_tree(str(path), read_object(str(path), "a workflow is a JSON object").json)
        before = payload_tree(plan["before"])
        if "packages" not in written and "packages" in before:  # the cluster added these pins
            del before["packages"]
            workflow = {key: value for key, value in workflow.items() if key != "packages"}
        if diff_definitions(before, written):
            text = f"{path} differs from the registered workflow {plan['id']}: register it first, or name another file"
            raise exits.Stop(text, exits.NOT_OK)
    write_workflow(path, workflow)
    note(one_line(f"wrote {path}; register it: {register_line(path, plan['id'])}"))


def _print_result(result: JsonObject, *, as_json: bool) -> None:
    id, registered = result["id"], result["registered"]
    if as_json:
        print_json(result)
    elif registered is not None:
        click.echo(f"{id} version {registered['version']}")
    if registered is None:
        note(f"{id} is up to date: someone else has just updated it")
        return
    print_run_hint(registered, result["workflow"])
    if registered.get("live_version") == registered["version"]:
        note(f"undo it: thaiyyal-node workflows rollback {id} --from {registered['version']}")
    if result["schedule"]:
        note(
            "the template suggests a different schedule; yours was not changed: "
            f"{schedule_line(id, result['schedule'])}"
        )


def _list_origins(addresses: list[str], *, as_json: bool) -> None:
    found = call_node(addresses, lambda client: client.templates.origins())
    if as_json:
        print_json({"workflows": found})
    elif not found:
        note("no workflow was created from a template; find one: thaiyyal-node templates list")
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
        print_table(("WORKFLOW", "TEMPLATE", "VERSION", "STATE", "LATEST"), rows, whole=("WORKFLOW",))
