"""Converts task lists, handles the fields that all tasks share, and reports each task."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, Final

from node.features.importers.converters import jumps
from node.features.importers.converters.builder import STEPS_MAX, UniqueNameGenerator
from node.features.importers.converters.report import (
    ImportedConstruct,
    NotImportable,
    Tree,
    Verdict,
    escape_templates,
)
from node.features.importers.converters.serverless import calls, composites, events
from node.features.importers.converters.serverless.expressions import (
    filter_of,
    is_computed,
    parenthesize,
    program_of,
)
from node.features.importers.converters.serverless.paths import (
    DONE,
    END,
    FlowCursor,
    Outcomes,
    PathBuilder,
    merge_outcomes,
)
from node.features.importers.converters.serverless.placeholders import TaskPlaceholders
from node.features.importers.converters.serverless.syntax import (
    KINDS,
    UnsupportedTaskError,
    fields_of,
    kind_of,
    seconds_of,
    tasks_of,
    tasks_within,
)
from node.features.importers.converters.serverless.task_builder import (
    EnclosingScope,
    ServerlessFile,
    ServerlessTaskBuilder,
)

_COMMON_FIELDS: Final = ("if", "input", "output", "export", "timeout", "then", "metadata")
_EXTRA_FIELDS: Final = {"for": ("while", "do"), "try": ("catch",), "call": ("with",), "listen": ("foreach",)}
_CONTINUE: Final = "continue"

Exits = list[tuple[FlowCursor, Any]]
"""The paths that complete a task, each with its flow directive."""


class TaskListConverter:
    """Converts the tasks of one file. `reported` holds their report entries, keyed by JSON pointer."""

    def __init__(self, root: Tree, paths: PathBuilder, workflow_input: str) -> None:
        self.file = ServerlessFile(root, paths, workflow_input, self.convert_list, self.convert_single)
        self.reported: dict[str, ImportedConstruct] = {}
        self._paths, self._flow = paths, paths.flow
        self._owned: set[str] = set()
        self._count = 0

    def convert_single(
        self, name: str, pointer: str, task: Tree, cursor: FlowCursor, scope: EnclosingScope
    ) -> Outcomes:
        """Convert a standalone task, such as a fork branch or a function."""
        return self._convert_sequence([(name, pointer, task)], cursor, scope)

    def convert_list(self, listed: Any, pointer: str, cursor: FlowCursor, scope: EnclosingScope) -> Outcomes:
        return self._convert_sequence(tasks_of(listed, pointer), cursor, scope)

    def _convert_sequence(
        self, tasks: list[tuple[str, str, Tree]], cursor: FlowCursor, scope: EnclosingScope
    ) -> Outcomes:
        """Convert a sequence of tasks.

        A task with one incoming path is attached to it directly. A task with several starts a `JumpState`.
        """
        if not tasks:
            return {DONE: [cursor]}
        indexes = {name: index for index, (name, _, _) in reversed(list(enumerate(tasks)))}

        def target(index: int, then: Any) -> int | str:
            if then == _CONTINUE:
                return index + 1 if index + 1 < len(tasks) else DONE
            if then in ("exit", END):
                return END if then == END else DONE
            if not isinstance(then, str) or then not in indexes:
                raise NotImportable(
                    f"{tasks[index][1]}: `then` refers to {str(then)[:60]!r}, which is not a task in the "
                    "same list"
                )
            return indexes[then]

        incoming_counts = Counter(
            [0, *(target(n, then) for n, each in enumerate(tasks) for then in _directives(each[2]))]
        )
        heads = {index for index, count in incoming_counts.items() if isinstance(index, int) and count > 1}
        entries: dict[int, str] = {}
        transitions: dict[int, list[tuple[FlowCursor, int | str]]] = {0: []}
        waiting: deque[tuple[int, int, FlowCursor]] = deque()

        def begin(head: int) -> None:
            if head not in entries:
                step = entries[head] = self._flow.step(f"at {tasks[head][0]}", "renderer", {})
                transitions[head] = []
                waiting.append((head, head, self._paths.unpack(step, "", f"node.{step}")))

        if heads:
            cursor = cursor if cursor.step else self._paths.add_value(cursor, "start", cursor.data)
            begin(0)
        else:
            waiting.append((0, 0, cursor))
        while waiting:
            head, index, task_cursor = waiting.popleft()
            exits, left = self._convert_task(*tasks[index], task_cursor, scope)
            transitions[head] += [(each, kind) for kind, cursors in left.items() for each in cursors]
            for each, then in exits:
                to = target(index, then)
                if isinstance(to, int) and to not in heads:
                    waiting.append((head, to, each))
                    continue
                transitions[head].append((each, to))
                if isinstance(to, int):
                    begin(to)
        if not heads:
            return merge_outcomes(*({str(kind): [each]} for each, kind in transitions[0]))
        return self._connect_states(cursor, tasks, entries, transitions)

    def _connect_states(
        self,
        cursor: FlowCursor,
        tasks: list[tuple[str, str, Tree]],
        entries: Mapping[int, str],
        transitions: Mapping[int, list[tuple[FlowCursor, int | str]]],
    ) -> Outcomes:
        paths = self._paths

        def state_exit(cursor: FlowCursor, to: str | None, **more: str) -> jumps.StateExit:
            value = paths.pack(cursor, **more)
            return jumps.StateExit(
                cursor.step, to, cursor.port, "input" if value == f"node.{cursor.step}" else value
            )

        successors = {
            entries[head]: [entries[to] for _, to in transitions[head] if isinstance(to, int)]
            for head in entries
        }
        has_loops = bool(jumps.find_cycles(entries[0], successors))
        outcomes = merge_outcomes(
            *({to: [each]} for own in transitions.values() for each, to in own if isinstance(to, str))
        )
        states = {
            entry: jumps.JumpState(
                entry,
                [
                    state_exit(each, entries[to])
                    if isinstance(to, int)
                    else state_exit(each, None, outcome=f'"{to}"')
                    for each, to in transitions[head]
                    if has_loops or isinstance(to, int)
                ],
            )
            for head, entry in entries.items()
        }
        wired = jumps.wire(paths.flow, state_exit(cursor, entries[0]), states)
        if not has_loops:
            return outcomes
        if not wired.ends:
            raise NotImportable(
                f"{tasks[0][1]}: its list of tasks loops forever: make one of the tasks end the list"
            )
        ends = [jumps.materialize_exit(paths.flow, each) for each in wired.ends]
        last = paths.flow.step(f"after {tasks[0][0]}", "renderer", {})
        for step, port in ends:
            paths.flow.edge(step, last, port)
        return paths.split_by_outcome(last, "", f"node.{last}", outcomes, last)

    def _convert_task(
        self, name: str, pointer: str, definition: Tree, cursor: FlowCursor, scope: EnclosingScope
    ) -> tuple[Exits, Outcomes]:
        self._count += 1
        # Inlined functions multiply tasks, and the step limit does not count empty ones.
        if self._count > STEPS_MAX:
            raise NotImportable(
                f"it has more than {STEPS_MAX:,} tasks, including those in functions: import it in parts"
            )
        first = len(self._flow.tree["nodes"])
        task = ServerlessTaskBuilder(self.file, name, pointer, definition, cursor, scope)
        placeholders = TaskPlaceholders(task)
        skipped: Exits = []
        if "if" in definition:
            try:
                with task.rollback_on_error():
                    task.cursor, otherwise = task.branch("if", filter_of(definition["if"]))
            except UnsupportedTaskError as why:
                task.cursor, otherwise = placeholders.for_condition(str(why))
            skipped = [(otherwise, _CONTINUE)]
        try:
            with task.rollback_on_error():
                exits = _add_task_steps(task)
        except UnsupportedTaskError as why:
            thens = _directives({key: each for key, each in definition.items() if key != "if"})
            exits = placeholders.for_task(str(why), thens)
            self._report_inner_tasks(task, placeholders.steps)
        steps = [step["id"] for step in self._flow.tree["nodes"][first:]]
        own = [step for step in steps if step not in self._owned] or steps[:1]
        self._owned.update(steps)
        own = list(dict.fromkeys([*placeholders.steps, *own]))
        notes = " ".join(dict.fromkeys([*placeholders.explanations, *task.notes]))
        verdict: Verdict = "not_carried_over" if placeholders.steps else "different" if notes else "same"
        self.report(pointer, name, kind_of(definition), verdict, notes, own)
        if "timeout" in definition and not task.has_used_timeout:
            why_not = "Only requests and waits for events can have a time limit; this task runs without one."
            self.report(f"{pointer}/timeout", name, "timeout", "not_carried_over", why_not, own[:1])
        return [*skipped, *exits], task.early_exits

    def add_placeholder(
        self,
        name: str,
        pointer: str,
        original: Tree,
        cursor: FlowCursor,
        why: str,
        kind: str,
        returns: str = "",
    ) -> FlowCursor:
        """Add and report the placeholder for a setting or an extension. `returns` describes its result, if used."""
        task = ServerlessTaskBuilder(self.file, name, pointer, original, cursor, EnclosingScope())
        placeholders = TaskPlaceholders(task)
        result = placeholders.add("", why, returns)
        self._owned.update(placeholders.steps)
        self._report_inner_tasks(task, placeholders.steps)
        self.report(pointer, name, kind, "not_carried_over", placeholders.explanations[0], placeholders.steps)
        return replace(task.cursor, data=result) if returns else task.cursor

    def _report_inner_tasks(self, task: ServerlessTaskBuilder, steps: list[str]) -> None:
        """Report the tasks inside a task as part of its placeholder."""
        for each in [each for each in self.reported if each.startswith(f"{task.pointer}/")]:
            del self.reported[each]
        for inner, place, definition in tasks_within(task.definition, task.pointer):
            self.report(
                place, inner, kind_of(definition), "not_carried_over", f"It is part of {task.name}.", steps
            )

    def report(
        self, pointer: str, name: str, kind: str, verdict: Verdict, how: str, steps: list[str]
    ) -> None:
        """Report a task. A function that is inlined several times gets one entry, and `not_carried_over` wins."""
        before = self.reported.get(pointer)
        if before is not None:
            steps = [*before.steps, *steps]
            if before.verdict == "not_carried_over":
                verdict, how = before.verdict, before.how
        self.reported[pointer] = ImportedConstruct(name, kind, verdict, how, self._flow.id, tuple(steps))


def _directives(task: Tree) -> list[Any]:
    """Return the flow directive of each path that completes the task."""
    then = task.get("then", _CONTINUE)
    cases = _cases(task) if kind_of(task) == "switch" else []
    own = [case.get("then", then) for _, case in cases]
    is_open = all("when" in case for _, case in cases)
    return [*own, *([then] if is_open else []), *([_CONTINUE] if "if" in task else [])]


def _cases(task: Tree) -> list[tuple[str, Tree]]:
    return [(name, case) for name, _, case in tasks_of(task["switch"], "switch")]


def _add_task_steps(task: ServerlessTaskBuilder) -> Exits:
    kind = next((each for each in KINDS if each in task.definition), None)
    if kind is None:
        raise UnsupportedTaskError("It is not a task type of version 1.0.")
    fields_of(task.definition, "definition", (kind, *_EXTRA_FIELDS.get(kind, ()), *_COMMON_FIELDS))
    task.process_input()
    then = task.definition.get("then", _CONTINUE)
    if kind == "switch":
        ends = _switch(task, then)
    elif (outcomes := _BODIES[kind](task)) is None:
        ends = [(task.cursor, then)]
    else:
        done = outcomes.pop(DONE, [])
        task.add_early_exits(outcomes)
        ends = [(task.paths.merge(done, task.name_hint("end")), then)] if done else []
    exits = []
    for task.cursor, then in ends:
        task.process_output()
        exits.append((task.cursor, then))
    return exits


def _switch(task: ServerlessTaskBuilder, then: Any) -> Exits:
    cases, ports = _cases(task.definition), UniqueNameGenerator(fallback_prefix="case")
    for reserved in ("error", "default"):
        ports.new(reserved)
    tested = [
        (ports.new(name), fields_of(case, "case", ("when", "then"))) for name, case in cases if "when" in case
    ]
    otherwise = next((case.get("then", then) for _, case in cases if "when" not in case), then)
    if not tested:
        return [(task.cursor, otherwise)]
    tests = " elif ".join(f'{parenthesize(filter_of(case["when"]))} then "{port}"' for port, case in tested)
    chosen = task.jq("case", f"if {tests} else null end")
    switch_cases: list[Tree] = [{"when": f'{chosen} == "{port}"', "output_path": port} for port, _ in tested]
    task.step("", "switch", {"cases": [*switch_cases, {"is_default": True}]})
    exits = [(replace(task.cursor, port=port), case.get("then", then)) for port, case in tested]
    return [*exits, (replace(task.cursor, port="default"), otherwise)]


def _set(task: ServerlessTaskBuilder) -> None:
    values = task.definition["set"]
    if isinstance(values, dict) and not is_computed(values):
        task.set_data(task.step("", "set", {"values": escape_templates(values)}))
    else:
        task.set_data(task.jq("", filter_of(values)))


def _wait(task: ServerlessTaskBuilder) -> None:
    task.step("", "delay", {"duration": seconds_of(task.definition["wait"])})


def _raise(task: ServerlessTaskBuilder) -> None:
    named = fields_of(task.definition["raise"], "raise", ("error",)).get("error")
    error = {**fields_of(task.file.resolve("errors", named), "error"), "instance": task.pointer}
    if is_computed(error):
        value = task.jq("error", program_of(error))
    else:
        value = task.step("error", "set", {"values": escape_templates(error)})
    written = (
        "" if is_computed(error.get("type")) else str(error.get("type", "")).rstrip("/").rpartition("/")[2]
    )
    code = UniqueNameGenerator().new(written or "raised")
    task.fail("", value, "raised" if code == "not_carried_over" else code)


_BODIES: Final[Mapping[str, Callable[[ServerlessTaskBuilder], Outcomes | None]]] = {
    "call": calls.call,
    "do": composites.do,
    "emit": events.emit,
    "for": composites.for_each,
    "fork": composites.fork,
    "listen": events.listen,
    "raise": _raise,
    "run": composites.run,
    "set": _set,
    "try": composites.try_catch,
    "wait": _wait,
}
"""The converter of each task type. One that returns None has a single exit, at the task's cursor."""
