"""The `templates use` command: an interactive wizard that can also be driven entirely by options."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Unpack

import click

from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.templates.answers import (
    can_prompt,
    parameter_option,
    parameters_in,
    prompt_for_answers,
    read_answers,
    required_option_hint,
)
from cli.templates.browse import fetch_template, full_name, short_name, template_argument
from cli.templates.missing_requirements import (
    install_missing_packages,
    missing_requirement_lines,
    prompt_for_missing,
    secrets_notice,
)
from cli.templates.results import print_run_hint, register_line, schedule_line, write_workflow
from cli.templates.try_command import outcome_lines, run_template_sample
from cli.ui.output import note, print_json
from cli.ui.text import json_text, one_line, value_text
from thaiyyal.api.templates.calls import JsonObject, TemplateUseOptions
from thaiyyal.client import ApiError

_depth_max = 10  # of templates that call templates


@dataclass(frozen=True, slots=True)
class UseOptions:
    """The options that apply to a template and to the templates that it calls."""

    addresses: list[str]
    interactive: bool
    add_packages: bool
    despite_lacks: bool
    runs_samples: bool


@click.command("use")
@template_argument
@click.option("--id", "workflow_id", help="The new workflow's id.  [default: the template's name]")
@parameter_option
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
    "--schedule/--no-schedule",
    default=None,
    help="Create the schedule or trigger that the template suggests.",
)
@click.option(
    "--replace", is_flag=True, help="Replace an existing workflow with this id, or an existing file."
)
@click.option(
    "--allow-missing",
    "despite_lacks",
    is_flag=True,
    help="Continue even if connections, secrets or workflows are missing.",
)
@click.option("--skip-tests", "no_try", is_flag=True, help="Do not run the template's samples.")
@click.option("--yes", "-y", is_flag=True, help="Do not prompt, as if there were no terminal.")
@change_request_options
@node_option
@json_option
def use_command(
    name: str,
    workflow_id: str | None,
    typed: dict[str, str],
    output: Path | None,
    add_packages: bool,
    schedule: bool | None,
    replace: bool,
    despite_lacks: bool,
    no_try: bool,
    yes: bool,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Create a workflow from a template, test it and register it.

    At a terminal, it prompts for parameters not given with -p and sets up missing requirements. Otherwise it lists what
    is missing and exits with status 1. Workflows that the template calls are created too; set their parameters with -p
    OTHER.NAME=VALUE.

    \b
    Examples:
      thaiyyal-node templates use order --id checkout
      thaiyyal-node templates use order -o workflows/order.json
    """
    if output is not None and output.exists() and not replace:
        raise exits.Stop(f"{output} already exists: add --replace, or choose another file", exits.USAGE)
    options = UseOptions(
        addresses, can_prompt(yes=yes, as_json=as_json), add_packages, despite_lacks, not no_try
    )
    template = fetch_template(addresses, name)
    wizard = TemplateWizard(options, template, workflow_id or template["name"], typed)
    result = wizard.write_file(output) if output is not None else wizard.register(replace=replace)
    if output is not None:
        note(f"register it: {register_line(output, wizard.id)}")
    elif not as_json:
        click.echo(f"{wizard.id} version {result['registered']['version']}")
    if as_json:
        print_json(result)
    if output is None:
        print_run_hint(result["registered"], result["workflow"])
    if result["schedule"]:
        _offer_schedule(options, wizard.id, result["schedule"], False if output is not None else schedule)


class TemplateWizard:
    """Creates a workflow from one template. Its methods exit the command on errors.

    `callers` holds the IDs of the workflows being created that call this one.
    """

    def __init__(
        self,
        options: UseOptions,
        template: JsonObject,
        id: str,
        typed: Mapping[str, str],
        callers: Sequence[str] = (),
    ) -> None:
        if template["withdrawn"]:
            text = f"{short_name(template)} is withdrawn: {template['withdrawn']}"
            raise exits.Stop(one_line(f"{text}. Choose another: thaiyyal-node templates list"), exits.REFUSED)
        self.id = id
        self._options, self._template, self._callers = options, template, callers
        self._parameters = parameters_in(template)
        self._answers_for_called = {name: text for name, text in typed.items() if "." in name}
        for name in self._answers_for_called.keys() if not callers else ():
            if name.partition(".")[0] not in template["needs"]["workflows"]:
                raise exits.Stop(one_line(f"-p {name}: the template calls no such workflow"), exits.USAGE)
        self._answers = read_answers(
            self._parameters, {name: each for name, each in typed.items() if "." not in name}
        )

    def write_file(self, path: Path) -> JsonObject:
        """Write the workflow to a file. Missing requirements are only reported, as it may be for another cluster."""
        self._prompt_for_parameters()
        plan = self._call(dry_run=True)
        self._check_complete(plan, [])
        self._run_samples()
        write_workflow(path, plan["workflow"])
        note(one_line(f"wrote {path}"))
        if lines := missing_requirement_lines(self._options.addresses, self._template, plan["lacks"]):
            note("\n".join(["this cluster is missing:", *lines]))
        return plan

    def register(self, *, replace: bool = False) -> JsonObject:
        """Register the workflow and the workflows that it calls."""
        options = self._options
        if options.interactive:
            note(one_line(f"{short_name(self._template)}: {self._template['title']}"))
        plan = self._call(dry_run=True)
        while plan["existing_version"] is not None and not replace:
            self._choose_id()
            plan = self._call(dry_run=True)
        replaced = plan["existing_version"] or 0
        if not options.interactive:  # fail early, before a package is added needlessly
            self._check_complete(plan, plan["lacks"] if plan["unanswered"] else [])
        has_packages = install_missing_packages(
            options.addresses,
            self._template,
            plan["lacks"],
            interactive=options.interactive,
            add=options.add_packages,
        )
        if not has_packages:
            self._stop(plan["lacks"], [])
        self._prompt_for_parameters()
        plan = self._call(dry_run=True)
        if options.interactive and plan["lacks"]:
            prompt_for_missing(options.addresses, plan["lacks"])
            plan = self._call(dry_run=True)
        called = called_templates(options, self._template, plan["lacks"])
        left = [each for each in plan["lacks"] if each["kind"] != "workflow" or each["name"] not in called]
        self._check_complete(plan, [] if self._proceeds_despite(left) else left)
        self._run_samples()
        if line := secrets_notice(plan):
            note(line)
        for name, template in called.items():
            if name not in self._callers and len(self._callers) < _depth_max:
                create_called_workflow(
                    options, template, self._answers, self._answers_for_called, (*self._callers, self.id)
                )
        is_recursive = any(name in self._callers for name in called)
        return {**plan, **self._call(if_version=replaced, despite_lacks=bool(left) or is_recursive)}

    def _call(self, **how: Unpack[TemplateUseOptions]) -> JsonObject:
        name = full_name(self._template)
        how["parameters"], how["hash"] = self._answers, self._template["hash"]
        try:
            return call_node(
                self._options.addresses, lambda client: client.templates.use(name, workflow_id=self.id, **how)
            )
        except ApiError as refusal:
            if refusal.code == "unsigned":
                refusal.what_to_do = (
                    "Write it with --output FILE, sign the file, and register it with --signature."
                )
            raise

    def _choose_id(self) -> None:
        if not self._options.interactive:
            raise exits.Stop(
                f"workflow {self.id} already exists. Choose another --id, or add --replace. "
                "To update it from its template: "
                f"thaiyyal-node templates update {self.id}",
                exits.REFUSED,
            )
        self.id = click.prompt(f"Workflow {self.id} already exists. Enter another id", err=True).strip()

    def _prompt_for_parameters(self) -> None:
        if self._options.interactive:
            open = [each for each in self._parameters if each.name not in self._answers]
            self._answers |= prompt_for_answers(self._options.addresses, open)

    def _proceeds_despite(self, missing: Sequence[JsonObject]) -> bool:
        if not missing or self._options.despite_lacks or self._options.interactive:
            for line in missing_requirement_lines(self._options.addresses, self._template, missing):
                note(line)
        if not missing or self._options.despite_lacks:
            return True
        if self._options.interactive and not click.confirm(
            "Register it anyway? It will fail until these are set up.", err=True
        ):
            raise exits.Stop("nothing was registered", exits.NOT_OK)
        return self._options.interactive

    def _check_complete(self, plan: JsonObject, missing: Sequence[JsonObject]) -> None:
        if plan["unanswered"] or missing:
            self._stop(missing, plan["unanswered"])

    def _stop(self, missing: Sequence[JsonObject], unanswered: Sequence[str]) -> None:
        prefix = f"{self._template['name']}." * bool(self._callers)
        hints = [required_option_hint(each) for each in self._parameters if each.name in unanswered]
        lines = [f"- a parameter: {each.replace('-p ', f'-p {prefix}', 1)}" for each in hints]
        coming = ("workflow", "package") if self._options.add_packages and unanswered else ("workflow",)
        reported = [each for each in missing if each["kind"] not in coming] or missing
        lines += missing_requirement_lines(self._options.addresses, self._template, reported)
        raise exits.Stop("\n".join([f"{self.id} was not created, because it needs:", *lines]), exits.NOT_OK)

    def _run_samples(self) -> None:
        """Run the template's samples.

        Samples expect the template's default values, so a different result or path caused by the user's answers is not
        an error.
        """
        for sample in self._template["samples"] if self._options.runs_samples else ():
            try:
                outcome = run_template_sample(
                    self._options.addresses, self._template, sample, self._answers, asks_others=False
                )
            except ApiError as refusal:
                if refusal.status not in (403, 409):  # The caller or the cluster may not run tests.
                    raise
                why = (
                    "this cluster runs only signed workflows"
                    if refusal.code == "unsigned"
                    else refusal.detail
                )
                note(one_line(f"the samples were not run: {why}"))
                return
            code = (outcome["error"] or {}).get("code")
            is_by_answers = bool(self._answers) and code in (None, "sample_missing")
            for line in outcome_lines(outcome) if not outcome["passed"] else [f"sample {sample}: passed"]:
                note(one_line(line))
            if not outcome["passed"] and is_by_answers:
                note("  the sample expects the template's default values, not yours")
            elif not outcome["passed"] and not (
                self._options.interactive and click.confirm("Continue?", err=True)
            ):
                raise exits.Stop("a sample failed: correct the parameters, or add --skip-tests", exits.NOT_OK)


def called_templates(
    options: UseOptions, template: JsonObject, missing: Sequence[JsonObject]
) -> dict[str, JsonObject]:
    """Return the templates in the same catalogue for the missing workflows, by name."""
    found = {}
    for name in [each["name"] for each in missing if each["kind"] == "workflow"]:
        try:
            found[name] = fetch_template(options.addresses, f"{template['catalogue']}/{name}")
        except ApiError as refusal:
            if refusal.status != 404:
                raise
    return found


def create_called_workflow(
    options: UseOptions,
    template: JsonObject,
    answers: Mapping[str, Any],
    typed: Mapping[str, str],
    callers: Sequence[str],
) -> None:
    """Create a called workflow under its template's name, unless it already exists.

    It inherits the `answers` for parameters with the same name, and gets the `typed` values that are addressed to it.
    """
    name, own = template["name"], {each["name"] for each in template["parameters"]}
    same = {
        key: each if isinstance(each, str) else value_text(each, width=1 << 20)
        for key, each in answers.items()
    }
    texts = {key: each for key, each in same.items() if key in own}
    texts |= {key.removeprefix(f"{name}."): each for key, each in typed.items()}
    note(one_line(f"{callers[-1]} calls {name}"))
    wizard = TemplateWizard(options, template, name, texts, callers)
    try:
        call_node(options.addresses, lambda client: client.get_workflow(name))
    except ApiError as refusal:  # if it exists, another called workflow has created it
        if refusal.status != 404:
            raise
        note(f"{name} version {wizard.register()['registered']['version']} is registered")


def _offer_schedule(options: UseOptions, id: str, schedule: JsonObject, is_wanted: bool | None) -> None:
    should_prompt = is_wanted is None and options.interactive
    if is_wanted or should_prompt:  # show it in full, because `tell` starts another workflow
        note(one_line(f"the template suggests the schedule {json_text(schedule)}"))
    if should_prompt:
        is_wanted = click.confirm("Create this schedule?", err=True)
    if not is_wanted:
        note(f"create its schedule: {schedule_line(id, schedule)}")
        return
    try:
        call_node(options.addresses, lambda client: client.schedules.put(id, schedule, if_revision=0))
    except ApiError:
        note(f"{id} is registered, but its schedule was not created: {schedule_line(id, schedule)}")
        raise
    note(f"created its schedule: thaiyyal-node schedules show {id}")
