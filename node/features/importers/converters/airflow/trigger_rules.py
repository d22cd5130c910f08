"""Converts Airflow's trigger rules and branches to edges.

A Thaiyyal step runs if one incoming edge is live, and a failure ends the execution. That is enough for a DAG whose
rules only require success: a task that needs all of several edges is preceded by a step that counts them.

In any other DAG, each task gets a status step that always runs and returns the task's final state. A trigger rule
becomes a `switch` over the status steps of the upstream tasks.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from node.features.importers.converters.airflow.dependencies import roots_of
from node.features.importers.converters.airflow.model import AirflowTask, Dag, relatives
from node.features.importers.converters.airflow.tasks import ConvertedTask, branch_kind
from node.features.importers.converters.builder import FlowBuilder
from node.features.importers.converters.jumps import expression_literal
from node.features.importers.converters.report import NOT_CARRIED_OVER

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
"""The (condition, outcome) pairs and the default outcome of each trigger rule.

The first true condition decides. `ENDS` stands for the final states of the upstream tasks.
"""
_OLD_NAMES: Final = {"none_failed_or_skipped": "none_failed_min_one_success", "dummy": "always"}
_EARLY_START_RULES: Final = ("one_success", "one_failed", "one_done", "always")


def rule_of(task: AirflowTask) -> str:
    """Return the task's trigger rule, or an empty string if it is unknown."""
    if task.role == "teardown":
        return "all_done_setup_success"
    rule = task.options.get("trigger_rule", "all_success")
    rule = _OLD_NAMES.get(rule, rule) if isinstance(rule, str) else ""
    return rule if rule in RULES else ""


def needs_status_steps(dag: Dag) -> bool:
    """Return whether the DAG has a trigger rule that edges alone cannot express."""
    has_circuit = any(branch_kind(task) == "short_circuit" for task in dag.tasks.values())
    for task in dag.tasks.values():
        follows_branch = has_circuit or any(map(branch_kind, task.upstream))
        rule = rule_of(task)
        if (
            task.upstream
            and rule not in ("all_success", "")
            and (rule != "none_failed_min_one_success" or follows_branch)
        ):
            return True
    return False


def join_by_edges(flow: FlowBuilder, converted: Mapping[AirflowTask, ConvertedTask]) -> None:
    """Connect the tasks with plain edges. `converted` must be in topological order."""
    may_be_skipped: set[AirflowTask] = set()
    for task, own in converted.items():
        sources = []
        for before in task.upstream:
            source = converted[before].step, converted[before].port
            if branch_kind(before):
                data = {"condition": _selection_condition(before, converted[before], task)}
                own.steps.append(
                    flow.step(f"{own.step[:50]}_chosen", "condition", data, after=source[0], port=source[1])
                )
                source = own.steps[-1], "true"
            if branch_kind(before) or before in may_be_skipped:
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


def join_by_status_steps(flow: FlowBuilder, converted: Mapping[AirflowTask, ConvertedTask]) -> None:
    """Connect the tasks through status steps. Like a DAG run, the execution fails at the end if a leaf task failed."""
    ends = {task: flow.new_id(f"{own.step[:50]}_end") for task, own in converted.items()}
    circuits: dict[AirflowTask, list[AirflowTask]] = {task: [] for task in converted}
    for task in converted:
        if branch_kind(task) == "short_circuit":
            is_direct_only = task.options.get("ignore_downstream_trigger_rules") is False
            for after in task.downstream if is_direct_only else relatives(task, "downstream"):
                circuits[after].append(task)
    for task, own in converted.items():
        stem, end = own.step[:50], ends[task]
        data = {"condition": f'input.error.code == "{NOT_CARRIED_OVER}"'}
        failed = flow.step(f"{stem}_failed", "condition", data, after=own.step, port="error")
        data = {"code": NOT_CARRIED_OVER, "message": "{{ input.value.error.message }}"}
        missing = flow.step(f"{stem}_missing", "fail", data, after=failed, port="true")
        status = f'(node.{failed} ?? null) == null ? "success" : "failed"'
        sources = [(own.step, own.port), (failed, "false"), (missing, "")]
        own.steps += [failed, missing, end]
        if task.upstream:
            branch_tasks = [each for each in task.upstream if branch_kind(each) == "branch"] + circuits[task]
            skips = [
                (
                    f'node.{ends[each]} == "success" and not ({_selection_condition(each, converted[each], task)})',
                    "skipped",
                )
                for each in branch_tasks
                if task.role != "teardown"
            ]
            switch, ports = _add_rule_switch(flow, task, own, ends, skips)
            status = f'node.{switch}.output_path != "run" ? node.{switch}.output_path : {status}'
            sources += [(switch, port) for port in ports]
        flow.put(end, "expression", {"expression": status})
        for step, port in sources:
            flow.edge(step, end, port)
    last = [
        task
        for task in converted
        if _affects_dag_status(task) and not any(map(_affects_dag_status, task.downstream))
    ]
    outcome = flow.step("ends", "set", {"values": {task.id: f"{{{{ node.{ends[task]} }}}}" for task in last}})
    for task in converted:
        if not task.downstream:
            flow.edge(ends[task], outcome)
    has_failed = flow.step(
        "has_failed", "condition", {"condition": _FAILED.replace("ENDS", "values(input)")}, after=outcome
    )
    data = {
        "code": "task_failed",
        "message": "a task has failed; the final tasks ended as follows: {{ input.value }}",
    }
    flow.step("failed", "fail", data, after=has_failed, port="true")
    flow.step("succeeded", "expression", {"expression": "input.value"}, after=has_failed, port="false")


def _add_rule_switch(
    flow: FlowBuilder,
    task: AirflowTask,
    own: ConvertedTask,
    ends: Mapping[AirflowTask, str],
    skips: list[tuple[str, str]],
) -> tuple[str, list[str]]:
    """Add the `switch` for a task's trigger rule. Return its id and the ports that bypass the task."""
    rule = rule_of(task) or "all_success"
    if rule in _EARLY_START_RULES:
        own.differences.append(f"With the rule {rule}, it starts only after all upstream tasks have ended.")
    relevant = [each for each in task.upstream if task.role != "teardown" or each.role == "setup"]
    before = flow.step(
        f"{own.step[:50]}_before",
        "set",
        {"values": {"ends": [f"{{{{ node.{ends[each]} }}}}" for each in relevant]}},
    )
    for each in task.upstream:
        flow.edge(ends[each], before)
    conditions, otherwise = RULES[rule]
    cases = [
        (when.replace("ENDS", "input.ends"), port)
        for when, port in (*skips, *conditions, ("true", otherwise))
    ]
    data = {"cases": [{"when": when, "output_path": port} for when, port in cases]}
    switch = flow.step(f"{own.step[:50]}_rule", "switch", data, after=before)
    flow.edge(switch, own.step, "run")
    own.steps += [before, switch]
    return switch, sorted({port for _, port in cases} - {"run"})


def _affects_dag_status(task: AirflowTask) -> bool:
    return task.role != "teardown" or task.options.get("on_failure_fail_dagrun") is True


def _selection_condition(branch_task: AirflowTask, converted: ConvertedTask, task: AirflowTask) -> str:
    """Return the condition under which a branch or short-circuit task lets `task` run.

    A branch selects the tasks that it names, the root tasks of the groups that it names, and everything downstream of
    those.
    """
    if branch_kind(branch_task) == "short_circuit":
        return f'not ({converted.result} in [false, null, 0, "", [], {{}}])'
    assert task.dag is not None
    leading = {task}
    if len(task.upstream) > 1:
        leading |= set(relatives(task, "upstream")) & set(relatives(branch_task, "downstream"))
    groups = [
        group.id
        for group in task.dag.groups.values()
        if not leading.isdisjoint(group.tasks) and not leading.isdisjoint(roots_of(group))
    ]
    return (
        f"any(flatten([{converted.result}]), "
        f"id => id in {expression_literal(sorted(each.id for each in leading) + groups)})"
    )
