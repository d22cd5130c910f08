"""Trigger rules and branches as edges.

A step of ours runs when one edge is live, and a failure ends the execution. That is enough for a DAG whose rules only
ask for success: a task that needs all of several edges gets a count before it. In any other DAG each task gets a step
that always runs and says how it has ended, and its rule is a `switch` over those of the tasks before it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from workflow.importing.airflow.model import Dag, Task, relatives
from workflow.importing.airflow.order import roots_of
from workflow.importing.airflow.tasks import Made, steering_of
from workflow.importing.building import Flow
from workflow.importing.jumps import constant
from workflow.importing.report import NOT_CARRIED_OVER

_FAILED: Final = 'any(ENDS, end => end in ["failed", "upstream_failed"])'
_SKIPPED: Final = '"skipped" in ENDS'
_SUCCEEDED: Final = '"success" in ENDS'
_ALL_SKIPPED: Final = 'all(ENDS, end => end == "skipped")'
RULES: Final[Mapping[str, tuple[Sequence[tuple[str, str]], str]]] = {
    "all_success": ([(_FAILED, "upstream_failed"), (_SKIPPED, "skipped")], "run"),
    "all_failed": ([(f"{_SUCCEEDED} or {_SKIPPED}", "skipped")], "run"),
    "all_done": ([], "run"),
    "all_done_min_one_success": ([(_SKIPPED, "skipped"), (_SUCCEEDED, "run")], "upstream_failed"),
    "all_done_setup_success": (
        [(f"{_SUCCEEDED} or ENDS == []", "run"), (_ALL_SKIPPED, "skipped")],
        "upstream_failed",
    ),
    "all_skipped": ([(_ALL_SKIPPED, "run")], "skipped"),
    "one_success": ([(_SUCCEEDED, "run"), (_ALL_SKIPPED, "skipped")], "upstream_failed"),
    "one_failed": ([(_FAILED, "run")], "skipped"),
    "one_done": ([(f'{_SUCCEEDED} or "failed" in ENDS', "run")], "skipped"),
    "none_failed": ([(_FAILED, "upstream_failed")], "run"),
    "none_failed_min_one_success": ([(_FAILED, "upstream_failed"), (_ALL_SKIPPED, "skipped")], "run"),
    "none_skipped": ([(_SKIPPED, "skipped")], "run"),
    "always": ([], "run"),
}
"""The first of its conditions that holds says what becomes of a task, else the last word. ENDS: of the tasks before."""
_OLD_NAMES: Final = {"none_failed_or_skipped": "none_failed_min_one_success", "dummy": "always"}
_EARLY: Final = ("one_success", "one_failed", "one_done", "always")


def rule_of(task: Task) -> str:
    """Empty where it is not known."""
    if task.role == "teardown":
        return "all_done_setup_success"
    rule = task.options.get("trigger_rule", "all_success")
    rule = _OLD_NAMES.get(rule, rule) if isinstance(rule, str) else ""
    return rule if rule in RULES else ""


def needs_ends(dag: Dag) -> bool:
    """Is there a rule that edges alone cannot say?"""
    has_circuit = any(steering_of(task) == "short_circuit" for task in dag.tasks.values())
    for task in dag.tasks.values():
        is_steered = has_circuit or any(map(steering_of, task.upstream))
        rule = rule_of(task)
        if (
            task.upstream
            and rule not in ("all_success", "")
            and (rule != "none_failed_min_one_success" or is_steered)
        ):
            return True
    return False


def join_by_edges(flow: Flow, made: Mapping[Task, Made]) -> None:
    """`made`: each task behind those before it."""
    may_be_skipped: set[Task] = set()
    for task, own in made.items():
        sources = []
        for before in task.upstream:
            source = made[before].step, made[before].port
            if steering_of(before):
                data = {"condition": _goes_on(before, made[before], task)}
                own.steps.append(
                    flow.step(f"{own.step[:50]}_chosen", "condition", data, after=source[0], port=source[1])
                )
                source = own.steps[-1], "true"
            if steering_of(before) or before in may_be_skipped:
                may_be_skipped.add(task)
            sources.append(source)
        target = own.step
        if task in may_be_skipped and len(sources) > 1 and rule_of(task) == "all_success":
            target = flow.step(f"{own.step[:50]}_before", "join")
            data = {"condition": f"length(input.values) == {len(sources)}"}
            own.steps += [target, flow.step(f"{own.step[:50]}_all", "condition", data, after=target)]
            flow.edge(own.steps[-1], own.step, "true")
        for step, port in sources:
            flow.edge(step, target, port)


def join_by_ends(flow: Flow, made: Mapping[Task, Made]) -> None:
    """The execution fails at its end if one of the last tasks has, as a run of a DAG does."""
    ends = {task: flow.new_id(f"{own.step[:50]}_end") for task, own in made.items()}
    circuits: dict[Task, list[Task]] = {task: [] for task in made}
    for task in made:
        if steering_of(task) == "short_circuit":
            is_near = task.options.get("ignore_downstream_trigger_rules") is False
            for after in task.downstream if is_near else relatives(task, "downstream"):
                circuits[after].append(task)
    for task, own in made.items():
        stem, end = own.step[:50], ends[task]
        data = {"condition": f'input.error.code == "{NOT_CARRIED_OVER}"'}
        failed = flow.step(f"{stem}_failed", "condition", data, after=own.step, port="error")
        data = {"code": NOT_CARRIED_OVER, "message": "{{ input.value.error.message }}"}
        missing = flow.step(f"{stem}_missing", "fail", data, after=failed, port="true")
        said = f'(node.{failed} ?? null) == null ? "success" : "failed"'
        sources = [(own.step, own.port), (failed, "false"), (missing, "")]
        own.steps += [failed, missing, end]
        if task.upstream:
            steering = [each for each in task.upstream if steering_of(each) == "branch"] + circuits[task]
            skips = [
                (f'node.{ends[each]} == "success" and not ({_goes_on(each, made[each], task)})', "skipped")
                for each in steering
                if task.role != "teardown"
            ]
            gate, ports = _gate(flow, task, own, ends, skips)
            said = f'node.{gate}.output_path != "run" ? node.{gate}.output_path : {said}'
            sources += [(gate, port) for port in ports]
        flow.put(end, "expression", {"expression": said})
        for step, port in sources:
            flow.edge(step, end, port)
    last = [task for task in made if _counts(task) and not any(map(_counts, task.downstream))]
    outcome = flow.step("ends", "set", {"values": {task.id: f"{{{{ node.{ends[task]} }}}}" for task in last}})
    for task in made:
        if not task.downstream:
            flow.edge(ends[task], outcome)
    has_failed = flow.step(
        "has_failed", "condition", {"condition": _FAILED.replace("ENDS", "values(input)")}, after=outcome
    )
    data = {
        "code": "task_failed",
        "message": "a task has failed; the last ones have ended so: {{ input.value }}",
    }
    flow.step("failed", "fail", data, after=has_failed, port="true")
    flow.step("succeeded", "expression", {"expression": "input.value"}, after=has_failed, port="false")


def _gate(
    flow: Flow, task: Task, own: Made, ends: Mapping[Task, str], skips: list[tuple[str, str]]
) -> tuple[str, list[str]]:
    """The switch of a task's rule, and its ports that lead past the task."""
    rule = rule_of(task) or "all_success"
    if rule in _EARLY:
        own.differences.append(f"With the rule {rule} it begins only when all tasks before it have ended.")
    asked = [each for each in task.upstream if task.role != "teardown" or each.role == "setup"]
    before = flow.step(
        f"{own.step[:50]}_before",
        "set",
        {"values": {"ends": [f"{{{{ node.{ends[each]} }}}}" for each in asked]}},
    )
    for each in task.upstream:
        flow.edge(ends[each], before)
    conditions, otherwise = RULES[rule]
    cases = [
        (when.replace("ENDS", "input.ends"), port)
        for when, port in (*skips, *conditions, ("true", otherwise))
    ]
    data = {"cases": [{"when": when, "output_path": port} for when, port in cases]}
    gate = flow.step(f"{own.step[:50]}_rule", "switch", data, after=before)
    flow.edge(gate, own.step, "run")
    own.steps += [before, gate]
    return gate, sorted({port for _, port in cases} - {"run"})


def _counts(task: Task) -> bool:
    return task.role != "teardown" or task.options.get("on_failure_fail_dagrun") is True


def _goes_on(steering: Task, made: Made, task: Task) -> str:
    """A branch lets a task run that it names, that is first in a group that it names, or that is behind one of
    these."""
    if steering_of(steering) == "short_circuit":
        return f'not ({made.result} in [false, null, 0, "", [], {{}}])'
    assert task.dag is not None
    leading = {task}
    if len(task.upstream) > 1:
        leading |= set(relatives(task, "upstream")) & set(relatives(steering, "downstream"))
    groups = [
        group.id
        for group in task.dag.groups.values()
        if not leading.isdisjoint(group.tasks) and not leading.isdisjoint(roots_of(group))
    ]
    return (
        f"any(flatten([{made.result}]), id => id in {constant(sorted(each.id for each in leading) + groups)})"
    )
