"""Converts the tasks that run other tasks: `do`, `for`, `fork`, `try`, and `run` of a workflow."""

from __future__ import annotations

import json
import re
from dataclasses import replace
from typing import Any, Final

from node.features.importers.converters.builder import UniqueNameGenerator
from node.features.importers.converters.report import ImportPrerequisite, Tree, escape_templates
from node.features.importers.converters.serverless.expressions import (
    filter_of,
    is_computed,
    parenthesize,
    program_of,
)
from node.features.importers.converters.serverless.paths import (
    AGAIN,
    DONE,
    ERROR,
    FlowCursor,
    Outcomes,
    merge_outcomes,
)
from node.features.importers.converters.serverless.syntax import (
    UnsupportedTaskError,
    fields_of,
    kind_of,
    seconds_of,
    tasks_of,
    tasks_within,
    text_of,
)
from node.features.importers.converters.serverless.task_builder import (
    ERROR_TYPE_PREFIX,
    ServerlessTaskBuilder,
)

_OLDER_ERRORS: Final = "https://serverlessworkflow.io/dsl/errors/types/"
"""The prefix that the specification's conformance kit uses for the standard error types."""
_ARRAY: Final = 'if type == "array" then . else error("`for.in` gives no array but \\(type)") end'


def variable_of(fields: Tree, key: str, default: str) -> str:
    name = fields.get(key, default)
    if not isinstance(name, str) or not re.fullmatch(r"(?!__)[A-Za-z_]\w*", name, re.ASCII):
        raise UnsupportedTaskError(f"Its `{key}` is not a valid variable name.")
    return name


def do(task: ServerlessTaskBuilder) -> Outcomes:
    return task.file.tasks(task.definition["do"], f"{task.pointer}/do", task.cursor, task.scope)


def for_each(task: ServerlessTaskBuilder) -> Outcomes:
    """Convert a `for` task to a `while_loop`, because each iteration receives the previous one's output."""
    over = fields_of(task.definition["for"], "for", ("each", "in", "at"))
    item, index = variable_of(over, "each", "item"), variable_of(over, "at", "index")
    items = task.jq("items", f"{parenthesize(filter_of(over.get('in')))} | {_ARRAY}")
    before, task.early_exits = task.early_exits, {}

    def build_iteration(cursor: FlowCursor, iteration: str) -> Outcomes:
        variables = {item: f"{items}[{iteration}]", index: iteration}
        task.cursor, over = task.paths.branch(
            cursor, task.name_hint("more"), f"{iteration} < length({items})"
        )
        ends = [over]
        if "while" in task.definition:
            task.cursor, over = task.branch("while", filter_of(task.definition["while"]), more=variables)
            ends.append(over)
        scope = task.scope.with_variables(variables)
        outcomes = task.file.tasks(task.definition.get("do"), f"{task.pointer}/do", task.cursor, scope)
        return merge_outcomes({DONE: ends, AGAIN: outcomes.pop(DONE, [])}, outcomes, task.early_exits)

    outcomes = task.paths.loop(task.cursor, task.name_hint(), build_iteration)
    task.early_exits = before
    return outcomes


def fork(task: ServerlessTaskBuilder) -> Outcomes:
    fields = fields_of(task.definition["fork"], "fork", ("branches", "compete"))
    branches = tasks_of(fields.get("branches"), f"{task.pointer}/fork/branches")
    inner = [each for _, _, each in tasks_within(task.definition, task.pointer)]
    competes = fields.get("compete") is True and len(branches) > 1
    if not branches:
        raise UnsupportedTaskError("It has no branches.")
    if competes and any(kind_of(each) in ("listen", "wait") for each in inner):
        raise UnsupportedTaskError("Its branches compete and wait, but one branch cannot stop another.")
    kinds, ends = {DONE: None}, []
    for name, pointer, branch in branches:
        outcomes = task.file.task(name, pointer, branch, task.cursor, task.scope)
        kinds |= dict.fromkeys(outcomes)
        ends.append(
            task.paths.merge_with_outcome(
                outcomes, f"{name[:40]} end", **({"ended": "now()"} if competes else {})
            )
        )
    step = task.paths.flow.step(
        task.name_hint("branches"),
        "expression",
        {"expression": f"[{', '.join(f'node.{each}' for each in ends)}]"},
    )
    for each in ends:
        task.paths.flow.edge(each, step)
    if competes:
        task.notes.append("All branches run to completion; the output comes from the first one to end.")
        chosen = "first(sort(input, each => each.ended))"
    elif fields.get("compete") is True:
        chosen = "first(input)"
    else:
        last = f"last(filter(input, each => each.context != {task.cursor.context}))"
        done = replace(
            task.cursor, data="map(input, each => each.data)", context=f"({last} ?? input[0]).context"
        )
        chosen = task.paths.pack(done, outcome=f'"{DONE}"')
        if len(kinds) > 1:
            task.notes.append("A branch that fails or ends the workflow does not stop the others.")
            chosen = f'find(input, each => each.outcome != "{DONE}") ?? {chosen}'
        if sum("export" in each for each in inner) > 1:
            task.notes.append(
                "Each branch has its own context; the workflow continues with that of the last branch that "
                "changes it."
            )
    end = task.paths.add_value(replace(task.cursor, step=step, port=""), task.name_hint(), chosen)
    return task.paths.split_by_outcome(end.step, "", end.data, kinds, task.name_hint())


def try_catch(task: ServerlessTaskBuilder) -> Outcomes:
    catch = fields_of(
        task.definition.get("catch"), "catch", ("errors", "as", "when", "exceptWhen", "retry", "do")
    )
    name = variable_of(catch, "as", "error")

    def attempt(cursor: FlowCursor) -> Outcomes:
        scope = replace(task.scope, is_caught=True)
        return task.file.tasks(
            task.definition["try"], f"{task.pointer}/try", replace(cursor, data=task.input), scope
        )

    outcomes = _add_retry_loop(task, catch, attempt) if "retry" in catch else attempt(task.cursor)
    if ERROR not in outcomes:
        return outcomes
    failed = task.paths.merge(outcomes.pop(ERROR), task.name_hint("failed"))
    if "retry" in catch and "do" not in catch:
        return merge_outcomes(outcomes, _reraise(task, failed))
    caught, other = _branch_on_error(task, failed, "catch", name, _catch_conditions(catch))
    if other is not None:
        outcomes = merge_outcomes(outcomes, _reraise(task, other))
    scope = task.scope.with_variables({name: failed.data})
    handled = task.file.tasks(
        catch.get("do", []), f"{task.pointer}/catch/do", replace(caught, data=task.input), scope
    )
    return merge_outcomes(outcomes, handled)


def _reraise(task: ServerlessTaskBuilder, failed: FlowCursor) -> Outcomes:
    if task.scope.is_caught:
        return {ERROR: [failed]}
    task.cursor = failed
    task.fail("not caught", failed.data, "not_caught")
    return {DONE: [task.cursor]}


def _catch_conditions(catch: Tree) -> list[str]:
    """Return the jq conditions that an error must all meet to be caught."""
    name = variable_of(catch, "as", "error")
    error_filter = fields_of(fields_of(catch.get("errors"), "errors", ("with",)).get("with"), "errors.with")
    tests = []
    for key, value in error_filter.items():
        field = json.dumps("detail" if key == "details" else key)
        tests.append(f"${name}[{field}] | IN({', '.join(map(program_of, _equivalent_values(key, value)))})")
    return tests + _conditions(catch)


def _conditions(fields: Tree) -> list[str]:
    when = [filter_of(fields["when"])] if "when" in fields else []
    return when + (
        [f"{parenthesize(filter_of(fields['exceptWhen']))} | not"] if "exceptWhen" in fields else []
    )


def _equivalent_values(key: str, value: Any) -> list[Any]:
    for prefix in (ERROR_TYPE_PREFIX, _OLDER_ERRORS):
        if key == "type" and isinstance(value, str) and value.startswith(prefix):
            return [each + value.removeprefix(prefix) for each in (ERROR_TYPE_PREFIX, _OLDER_ERRORS)]
    return [value]


def _branch_on_error(
    task: ServerlessTaskBuilder, failed: FlowCursor, part: str, name: str, tests: list[str]
) -> tuple[FlowCursor, FlowCursor | None]:
    """Return the cursors where all `tests` pass, and where one fails. They see the task's input as `.`."""
    if not tests:
        return failed, None
    task.cursor = replace(failed, data=task.input)
    holds, other = task.branch(part, " and ".join(map(parenthesize, tests)), more={name: failed.data})
    return replace(holds, data=failed.data), replace(other, data=failed.data)


def _add_retry_loop(task: ServerlessTaskBuilder, catch: Tree, attempt: Any) -> Outcomes:
    known = ("when", "exceptWhen", "delay", "backoff", "limit", "jitter")
    retry = fields_of(task.file.resolve("retries", catch["retry"]), "retry", known)
    limit = fields_of(retry.get("limit"), "limit", ("attempt", "duration"))
    attempts = fields_of(limit.get("attempt"), "limit.attempt", ("count",))
    backoff = fields_of(retry.get("backoff"), "backoff", ("constant", "linear", "exponential"))
    if type(attempts.get("count", 0)) is not int:
        raise UnsupportedTaskError("Its `count` of attempts is not an integer.")
    delay_s, least_s = seconds_of(retry.get("delay", {})), 0.0
    if "jitter" in retry:
        least_s = seconds_of(fields_of(retry["jitter"], "jitter", ("from", "to")).get("from"))
        task.notes.append("Its retries always use the minimum jitter.")
    started = task.step("began", "expression", {"expression": "now()"}) if "duration" in limit else ""
    before, task.early_exits = task.early_exits, {}

    def build_iteration(cursor: FlowCursor, iteration: str) -> Outcomes:
        outcomes: Outcomes = attempt(cursor)
        if ERROR not in outcomes:
            return outcomes
        failed = task.paths.merge(outcomes.pop(ERROR), task.name_hint("attempt failed"))
        name = variable_of(catch, "as", "error")
        again, other = _branch_on_error(
            task, failed, "retry", name, _catch_conditions(catch) + _conditions(retry)
        )
        last = [] if other is None else [other]
        limits = [f"{iteration} < {attempts['count']}"] if "count" in attempts else []
        limits += [f"now() - {started} < {seconds_of(limit['duration'])}"] if started else []
        if limits:
            again, other = task.paths.branch(again, task.name_hint("may retry"), " and ".join(limits))
            last.append(other)
        times = (
            f" * 2 ** {iteration}"
            if "exponential" in backoff
            else f" * ({iteration} + 1)" * ("linear" in backoff)
        )
        if delay_s or least_s:
            duration = f"{{{{ {delay_s}{times}{f' + {least_s}' if least_s else ''} }}}}"
            again = task.paths.add_step(again, task.name_hint("delay"), "delay", {"duration": duration})
        return merge_outcomes(outcomes, {ERROR: last, AGAIN: [replace(again, data="null")]}, task.early_exits)

    outcomes = task.paths.loop(task.cursor, task.name_hint(), build_iteration)
    task.early_exits = before
    return outcomes


def run(task: ServerlessTaskBuilder) -> None:
    fields = fields_of(task.definition["run"], "run")
    if "workflow" not in fields:
        raise UnsupportedTaskError(
            "No built-in step starts a process: use `ssh.run` from the ssh package, or a Python step."
        )
    fields_of(fields, "run", ("workflow", "await"))
    if fields.get("await") is False:
        raise UnsupportedTaskError("It does not wait for its workflow, but a `sub_workflow` always does.")
    called = fields_of(fields["workflow"], "workflow", ("namespace", "name", "version", "input"))
    workflow_id = UniqueNameGenerator("-", "workflow").new(text_of(called.get("name"), "name"))
    given = called.get("input")
    if given is None or is_computed(given):
        inputs = f"{{{{ {task.jq('inputs', '.' if given is None else program_of(given))} }}}}"
    else:
        inputs = escape_templates(fields_of(given, "input"))
    result = task.step("", "sub_workflow", {"workflow_id": workflow_id, "inputs": inputs})
    task.set_data(f"{result}.value")
    task.notes.append(f"It starts the live version of `{workflow_id}`, whose failure is a runtime error.")
    task.paths.flow.builder.require(
        ImportPrerequisite("workflow", workflow_id, f"{task.name} runs it: import and register it too.")
    )
    task.catch_unless_placeholder("runtime")
