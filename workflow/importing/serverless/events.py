"""`emit` and `listen`. An event is a CloudEvent as JSON; one that is listened for comes as a signal."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

from workflow.importing.serverless.composites import variable_of
from workflow.importing.serverless.expressions import bracketed, filter_of, marked, program_of
from workflow.importing.serverless.paths import AGAIN, DONE, At, Outcomes, joined
from workflow.importing.serverless.shapes import NoCounterpart, fields_of
from workflow.importing.serverless.task import Task


def emit(task: Task) -> None:
    event = fields_of(fields_of(task.definition["emit"], "emit", ("event",)).get("event"), "event", ("with",))
    given = task.jq("attributes", program_of(fields_of(event.get("with"), "with")))
    own_id = f"substring(sha256(toJson([execution.id, {json.dumps(task.pointer)}, {given}, now()])), 0, 32)"
    usual = f'{{id: {own_id}, specversion: "1.0", time: formatDate(now())}}'
    task.give(task.step("event", "expression", {"expression": f"merge({usual}, {given})"}))
    task.step("", "log", {"message": "{{ input.type ?? 'event' }}", "fields": {"event": "{{ input }}"}})
    task.notes.append(
        "The event is its output and a line of the log, and goes nowhere: add a step that publishes it."
    )


def listen(task: Task) -> Outcomes:
    """The data of a round is `{read, seen}`: the output so far, and the numbers of the filters that were met."""
    fields = fields_of(task.definition["listen"], "listen", ("to", "read"))
    to = fields_of(fields.get("to"), "to", ("one", "any", "all", "until"))
    tests, is_enough = _strategy(task, to)
    until = to.get("until")
    ending: list[str] = []
    if isinstance(until, dict):
        ending, has_ended = _strategy(task, fields_of(until, "until", ("one", "any", "all")), len(tests))
        is_enough = f".seen | {has_ended}"
    elif until is not None:
        is_enough = f".read | {bracketed(filter_of(until))}"
    else:
        is_enough = f".seen | {is_enough}"
    if "all" in to:  # each filter takes one event
        tests = [f"{bracketed(test)} and ($seen | index({n}) | not)" for n, test in enumerate(tests)]
    met = ", ".join(f"(select({test}) | {n})" for n, test in enumerate([*tests, *ending]))
    signal = task.paths.flow.new_id(task.wish())
    timeout_s = task.timeout_s()
    task.notes.append(
        f"Events come as signals named `{signal}`, each with a whole CloudEvent as its payload."
    )
    if timeout_s is not None:
        task.notes.append("Its timeout counts anew from each event.")
    before, task.left = task.left, {}

    def round_of(at: At, rounds: str) -> Outcomes:
        paths, state = task.paths, at.data
        timeout = {} if timeout_s is None else {"timeout": timeout_s}
        paths.flow.put(signal, "wait_signal", {"name": signal, **timeout})
        paths.flow.edge(at.step, signal, at.port)
        passed = []
        if timeout:
            task.at = replace(at, step=signal, port="timeout")
            task.fail("timed out", task.error("timeout", '"no event has come"'), "timeout")
            passed.append(task.at)
        task.at, event = replace(at, step=signal, port="received"), f"node.{signal}.payload"
        found = task.jq("filters", f"[objects | {met}]", of=event, more={"seen": f"{state}.seen"})
        task.at, other = paths.either(task.at, task.wish("is wanted"), f"any({found}, n => n < {len(tests)})")
        outcomes = _each(
            task, event if fields.get("read") == "envelope" else f"({event}.data ?? null)", state
        )
        seen = f"unique({state}.seen + {found})"
        ways = [
            replace(each, data=f"{{read: {state}.read + [{each.data}], seen: {seen}}}")
            for each in outcomes.pop(DONE, [])
        ]
        task.at = paths.met(
            [*ways, replace(other, data=f"{{read: {state}.read, seen: {seen}}}")], task.wish("read")
        )
        enough, more = task.either("until", is_enough)
        ends = {DONE: [replace(enough, data=f"{enough.data}.read"), *passed], AGAIN: [more]}
        return joined(ends, outcomes, task.left)

    outcomes = task.paths.loop(replace(task.at, data="{read: [], seen: []}"), task.wish("events"), round_of)
    task.left = before
    return outcomes


def _each(task: Task, item: str, state: str) -> Outcomes:
    at = replace(task.at, data=item)
    if "foreach" not in task.definition:
        return {DONE: [at]}
    each = fields_of(task.definition["foreach"], "foreach", ("item", "at", "do", "output", "export"))
    variables = {
        variable_of(each, "item", "item"): item,
        variable_of(each, "at", "index"): f"length({state}.read)",
    }
    pointer, around = f"{task.pointer}/foreach", task.around.with_variables(variables)
    outcomes = task.file.tasks(each.get("do", []), f"{pointer}/do", at, around)
    if DONE not in outcomes:
        return outcomes
    after = Task(task.file, f"{task.name} item", pointer, each, at, around)
    after.at = task.paths.met(outcomes.pop(DONE), after.wish())
    after.give_output()
    task.notes += after.notes
    return joined({DONE: [after.at]}, outcomes, after.left)


def _strategy(task: Task, to: dict[str, Any], first: int = 0) -> tuple[list[str], str]:
    """A test of an event for each filter, and one of the numbers of those that were met, which begin at `first`."""
    named = [key for key in ("one", "any", "all") if key in to]
    filters = [to["one"]] if named == ["one"] else to[named[0]] if len(named) == 1 else None
    if not isinstance(filters, list):
        raise NoCounterpart("It does not say whether it listens to `one`, `any` or `all` of some events.")
    tests = [_test(task, each) for each in filters] or ["true"]
    return tests, f"map(select(. >= {first})) | length >= {len(tests) if named == ['all'] else 1}"


def _test(task: Task, event_filter: Any) -> str:
    fields = fields_of(event_filter, "filter", ("with", "correlate"))
    if "correlate" in fields:
        task.notes.append("`correlate` is not checked: whoever sends a signal chooses the execution.")
    tests = [
        f"(.[{json.dumps(key)}] == {program_of(value)})"
        if marked(value) is None
        else f"(try (.[{json.dumps(key)}] as $attribute | $attribute | {bracketed(program_of(value))}"
        " | . == true or (. != false and . == $attribute)) catch false)"
        for key, value in fields_of(fields.get("with"), "with").items()
    ]
    return " and ".join(tests) or "true"
