"""Converts `emit` and `listen` tasks. An event is a CloudEvent in JSON, and `listen` receives it as a signal."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

from node.features.importers.converters.serverless.composites import variable_of
from node.features.importers.converters.serverless.expressions import (
    filter_of,
    parenthesize,
    program_of,
    unwrap_expression,
)
from node.features.importers.converters.serverless.paths import (
    AGAIN,
    DONE,
    FlowCursor,
    Outcomes,
    merge_outcomes,
)
from node.features.importers.converters.serverless.syntax import UnsupportedTaskError, fields_of
from node.features.importers.converters.serverless.task_builder import ServerlessTaskBuilder


def emit(task: ServerlessTaskBuilder) -> None:
    event = fields_of(fields_of(task.definition["emit"], "emit", ("event",)).get("event"), "event", ("with",))
    given = task.jq("attributes", program_of(fields_of(event.get("with"), "with")))
    own_id = f"substring(sha256(toJson([execution.id, {json.dumps(task.pointer)}, {given}, now()])), 0, 32)"
    defaults = f'{{id: {own_id}, specversion: "1.0", time: formatDate(now())}}'
    task.set_data(task.step("event", "expression", {"expression": f"merge({defaults}, {given})"}))
    task.step("", "log", {"message": "{{ input.type ?? 'event' }}", "fields": {"event": "{{ input }}"}})
    task.notes.append(
        "The event becomes its output and a log line, but is not published: add a step that publishes it."
    )


def listen(task: ServerlessTaskBuilder) -> Outcomes:
    """Convert a `listen` task to a loop that waits for signals.

    The loop's data is `{read, seen}`: the output so far, and the indexes of the filters that have matched.
    """
    fields = fields_of(task.definition["listen"], "listen", ("to", "read"))
    to = fields_of(fields.get("to"), "to", ("one", "any", "all", "until"))
    tests, is_enough = _strategy(task, to)
    until = to.get("until")
    ending: list[str] = []
    if isinstance(until, dict):
        ending, has_ended = _strategy(task, fields_of(until, "until", ("one", "any", "all")), len(tests))
        is_enough = f".seen | {has_ended}"
    elif until is not None:
        is_enough = f".read | {parenthesize(filter_of(until))}"
    else:
        is_enough = f".seen | {is_enough}"
    if "all" in to:  # each filter consumes one event
        tests = [f"{parenthesize(test)} and ($seen | index({n}) | not)" for n, test in enumerate(tests)]
    met = ", ".join(f"(select({test}) | {n})" for n, test in enumerate([*tests, *ending]))
    signal = task.paths.flow.new_id(task.name_hint())
    timeout_s = task.timeout_s()
    task.notes.append(
        f"Events arrive as signals named `{signal}`, each with a whole CloudEvent as its payload."
    )
    if timeout_s is not None:
        task.notes.append("Its timeout restarts with each event.")
    before, task.early_exits = task.early_exits, {}

    def build_iteration(cursor: FlowCursor, iteration: str) -> Outcomes:
        paths, state = task.paths, cursor.data
        timeout = {} if timeout_s is None else {"timeout": timeout_s}
        paths.flow.put(signal, "wait_signal", {"name": signal, **timeout})
        paths.flow.edge(cursor.step, signal, cursor.port)
        passed = []
        if timeout:
            task.cursor = replace(cursor, step=signal, port="timeout")
            task.fail("timed out", task.error("timeout", '"no event has come"'), "timeout")
            passed.append(task.cursor)
        task.cursor, event = replace(cursor, step=signal, port="received"), f"node.{signal}.payload"
        found = task.jq("filters", f"[objects | {met}]", of=event, more={"seen": f"{state}.seen"})
        task.cursor, other = paths.branch(
            task.cursor, task.name_hint("is wanted"), f"any({found}, n => n < {len(tests)})"
        )
        outcomes = _convert_foreach(
            task, event if fields.get("read") == "envelope" else f"({event}.data ?? null)", state
        )
        seen = f"unique({state}.seen + {found})"
        branches = [
            replace(each, data=f"{{read: {state}.read + [{each.data}], seen: {seen}}}")
            for each in outcomes.pop(DONE, [])
        ]
        task.cursor = paths.merge(
            [*branches, replace(other, data=f"{{read: {state}.read, seen: {seen}}}")], task.name_hint("read")
        )
        enough, more = task.branch("until", is_enough)
        ends = {DONE: [replace(enough, data=f"{enough.data}.read"), *passed], AGAIN: [more]}
        return merge_outcomes(ends, outcomes, task.early_exits)

    outcomes = task.paths.loop(
        replace(task.cursor, data="{read: [], seen: []}"), task.name_hint("events"), build_iteration
    )
    task.early_exits = before
    return outcomes


def _convert_foreach(task: ServerlessTaskBuilder, item: str, state: str) -> Outcomes:
    cursor = replace(task.cursor, data=item)
    if "foreach" not in task.definition:
        return {DONE: [cursor]}
    each = fields_of(task.definition["foreach"], "foreach", ("item", "at", "do", "output", "export"))
    variables = {
        variable_of(each, "item", "item"): item,
        variable_of(each, "at", "index"): f"length({state}.read)",
    }
    pointer, scope = f"{task.pointer}/foreach", task.scope.with_variables(variables)
    outcomes = task.file.tasks(each.get("do", []), f"{pointer}/do", cursor, scope)
    if DONE not in outcomes:
        return outcomes
    after = ServerlessTaskBuilder(task.file, f"{task.name} item", pointer, each, cursor, scope)
    after.cursor = task.paths.merge(outcomes.pop(DONE), after.name_hint())
    after.process_output()
    task.notes += after.notes
    return merge_outcomes({DONE: [after.cursor]}, outcomes, after.early_exits)


def _strategy(task: ServerlessTaskBuilder, to: dict[str, Any], first: int = 0) -> tuple[list[str], str]:
    """Return a jq condition for each event filter, and a condition that enough filters have matched.

    The latter reads the indexes of the matched filters, which start at `first`.
    """
    named = [key for key in ("one", "any", "all") if key in to]
    filters = [to["one"]] if named == ["one"] else to[named[0]] if len(named) == 1 else None
    if not isinstance(filters, list):
        raise UnsupportedTaskError(
            "It does not specify whether it listens to `one`, `any` or `all` of some events."
        )
    tests = [_filter_condition(task, each) for each in filters] or ["true"]
    return tests, f"map(select(. >= {first})) | length >= {len(tests) if named == ['all'] else 1}"


def _filter_condition(task: ServerlessTaskBuilder, event_filter: Any) -> str:
    fields = fields_of(event_filter, "filter", ("with", "correlate"))
    if "correlate" in fields:
        task.notes.append("`correlate` is not checked: the sender of a signal chooses the execution.")
    tests = [
        f"(.[{json.dumps(key)}] == {program_of(value)})"
        if unwrap_expression(value) is None
        else f"(try (.[{json.dumps(key)}] as $attribute | $attribute | {parenthesize(program_of(value))}"
        " | . == true or (. != false and . == $attribute)) catch false)"
        for key, value in fields_of(fields.get("with"), "with").items()
    ]
    return " and ".join(tests) or "true"
