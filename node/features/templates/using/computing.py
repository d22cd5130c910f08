"""The process that fills in and merges templates for a node: jobs on stdin, endings on stdout.

The schemas, patterns and samples of strangers run here, with a bound on memory, and the node kills it when it takes too
long. It has no secrets, no keys and no user's code.
"""

from __future__ import annotations

import json
import logging
import os
import sys
from typing import Any, Final

import msgspec

from node.features.templates.using.messages import Ending, Job, Lack, Made, Ready, Refused, ToTry
from node.framing import read_from_node, write_to_node
from thaiyyal.host.limits import confine
from workflow.errors import WorkflowError
from workflow.templates.needs import needs_of, steps_in, uses_in
from workflow.templates.origin import made_from, named, origin_of
from workflow.templates.parameters import AnswersInvalid, checked, filled, parameters_of, unanswered
from workflow.templates.template import Template, Tree, read_template
from workflow.templates.updating import Choice, updated
from workflow.versions.difference import ABSENT, Change
from workflow.versions.layout import as_json

memory_bytes_max: Final = 1024**3


def carry_out(job: Job) -> Ending:
    """Never raises for what a template, a workflow or an answer has."""
    try:
        template, answers = read_template(job.name, job.files), json.loads(job.answers)
        return {"try": _to_try, "use": _made, "update": _updated}[job.task](job, template, answers)
    except AnswersInvalid as error:
        return Refused(str(error), [(f"answers.{name}", text) for name, text in error.problems.items()])
    except WorkflowError as error:
        return Refused(str(error))
    except (MemoryError, RecursionError):
        return Refused("the template and its values are too big, or nested too deeply, to be computed with")


def _to_try(job: Job, template: Template, answers: Tree) -> Ending:
    name = next(iter(template.samples), "") if job.sample is None else job.sample
    if name not in template.samples:
        there = f"it has {', '.join(template.samples)}" if template.samples else "it has none"
        text = f"{template.name} has no such sample; {there}"
        return Refused(text, [("sample", text)])
    made = named(filled(template, checked(parameters_of(template), answers)), template.name)
    return ToTry(_json(made.workflow), name, _json(template.samples[name]))


def _made(job: Job, template: Template, answers: Tree) -> Made:
    parameters = parameters_of(template)
    given = checked(parameters, answers)
    workflow, schedule = made_from(job.catalogue, template, given, job.workflow_id)
    return Made(
        **_needs(job, workflow, schedule),
        workflow=_json(workflow),
        unanswered=[each.name for each in unanswered(parameters, given)],
        told={"schedule": _json(schedule)},
    )


def _updated(job: Job, template: Template, answers: Tree) -> Made:
    origin = origin_of(job.payload)
    assert origin is not None, "the node has found the template by it"
    update = updated(job.payload.decode(), job.workflow_id, origin, template, answers, job.choices)
    text = as_json(update.workflow)
    workflow = json.loads(text)
    is_current = origin.hash == template.hash and _json(update.answers) == _json(origin.answers)
    open = [each.key for each in update.conflicts if each.chosen is None]
    verdicts = {}
    if not (is_current or open or update.unanswered):
        from node.features.templates.using.verdicts import verdicts_of

        verdicts = verdicts_of(template, update.plain, workflow, json.loads(job.results))
    told = {
        "template_changes": [*map(_change_object, update.of_template)],
        "own_changes": [*map(_change_object, update.of_mine)],
        "conflicts": [*map(_present, update.conflicts)],
        "added": msgspec.to_builtins(update.added),
        "vanished": update.vanished,
        "schedule": update.schedule,
        "samples": [{"name": name, **each._asdict()} for name, each in verdicts.items()],
    }
    return Made(
        **_needs(job, workflow, update.schedule),
        workflow=text.encode(),
        unanswered=[each.name for each in update.unanswered],
        told={name: as_json(value).encode() for name, value in told.items()},
        is_current=is_current,
        open=open,
        failed=[f"sample {name}: {each.why}" for name, each in verdicts.items() if not each.passed],
    )


def _needs(job: Job, workflow: Tree, schedule: Tree | None) -> dict[str, Any]:
    return {
        "needs": needs_of(workflow, schedule, job.packages),
        "lacks": _lacking_types(job, workflow, schedule),
    }


def _lacking_types(job: Job, workflow: Tree, schedule: Tree | None) -> list[Lack]:
    known = {*job.loaded, *(name for each in job.packages for name in (*each.steps, *each.triggers))}
    steps = {use.step for use in uses_in(workflow) if use.type not in known}
    has_trigger = all(use.type in known for use in uses_in({}, schedule))
    rest = workflow | {"nodes": [step for step in steps_in(workflow) if str(step.get("id")) in steps]}
    lacking, pins = needs_of(rest, None if has_trigger else schedule), {each.pin for each in job.packages}
    named = [each for each in needs_of(workflow, schedule, job.packages).packages if "==" in each]
    packages = {*lacking.packages, *(each for each in named if each not in pins)}
    return [
        *(Lack("package", each, f"the cluster has no package {each}") for each in sorted(packages)),
        *(Lack("python", each, f"the node has no Python step {each}") for each in lacking.python),
    ]


def _change_object(change: Change) -> Tree:
    return {"kind": change.kind, **_present(change)}


def _present(found: Change | Choice) -> Tree:
    return {name: value for name, value in found._asdict().items() if value is not ABSENT}


def _json(value: Any) -> bytes:
    return as_json(value).encode()


def main() -> None:
    """Its argument is the id of the node's process."""
    confine(parent_pid=int(sys.argv[1]), address_space_bytes_max=memory_bytes_max, open_files_max=64)
    os.nice(5)  # steps of executions, and the node itself, go first
    logging.disable()  # what `log` steps say
    write_to_node(Ready())
    while True:
        write_to_node(carry_out(msgspec.msgpack.decode(read_from_node(), type=Job)))


if __name__ == "__main__":
    main()
