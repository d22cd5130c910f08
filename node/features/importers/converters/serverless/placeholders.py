"""Placeholders for unsupported tasks. Downstream steps read the result of the step that replaces a placeholder."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import Any

from node.features.importers.converters.jumps import expression_literal
from node.features.importers.converters.report import failing_step
from node.features.importers.converters.serverless.paths import NO_CONTEXT, FlowCursor
from node.features.importers.converters.serverless.syntax import UnsupportedTaskError, tasks_within
from node.features.importers.converters.serverless.task_builder import ServerlessTaskBuilder


class TaskPlaceholders:
    """Adds the placeholders of one task, and collects their step IDs and their explanations for the report."""

    def __init__(self, task: ServerlessTaskBuilder) -> None:
        self._task = task
        self.steps: list[str] = []
        self.explanations: list[str] = []

    def add(self, part: str, reason: str, returns: str = "") -> str:
        """Add a placeholder, and return the expression for its result. `returns` describes the result, if used."""
        task = self._task
        context = {} if task.cursor.context == NO_CONTEXT else {"context": task.cursor.context}
        variables = "".join(
            f", `${name}` as `{value}`" for name, value in (context | dict(task.scope.variables)).items()
        )
        explanation = f"{reason} Its replacement reads the data as `{task.cursor.data}`{variables}. " + (
            f"It must return {returns}." if returns else "Its result is not used."
        )
        data = failing_step("", f"{task.name} is not carried over. {explanation}", None)["data"]
        result = task.step(part, "fail", data)
        task.paths.flow.steps[task.cursor.step]["_source"] = task.definition
        self.steps.append(task.cursor.step)
        self.explanations.append(explanation)
        task.catch_unless_placeholder(
            "communication" if "call" in task.definition and not part else "runtime"
        )
        return result

    def for_condition(self, reason: str) -> tuple[FlowCursor, FlowCursor]:
        """Replace the task's `if`. Return the paths on which the task runs and on which it is skipped."""
        task = self._task
        holds = self.add("if", reason, "true if the task is to run, or else false")
        return task.paths.branch(task.cursor, task.name_hint("if holds"), holds)

    def for_task(self, reason: str, directives: list[Any]) -> list[tuple[FlowCursor, Any]]:
        """Replace the task, and retain its `input`, `output` and `export` where they can be translated.

        Return the paths out of the task, each with its flow directive.
        """
        task = self._task
        unique = list({json.dumps(each): each for each in directives}.values())
        if not self._succeeds(task.process_input):
            reason += " The placeholder also replaces the task's `input`."
        has_output = self._succeeds(task.transform_output, is_dry_run=True)
        if not has_output:
            reason += " The placeholder also replaces the task's `output`."
        if any("export" in inner for _, _, inner in tasks_within(task.definition, task.pointer)):
            reason += " The tasks inside it no longer export to the context."
        chosen = ""
        if len(unique) > 1:
            chosen = self.add("", reason, f"the `then` to follow, one of {json.dumps(unique)[:300]}")
        else:
            task.set_data(self.add("", reason, "the task's result"))
        task.output = task.cursor.data
        if has_output:
            task.transform_output()
        if not self._succeeds(task.export):
            context = self.add("export", "Its `export` cannot be translated.", "the new `$context`")
            task.cursor = replace(task.cursor, context=context)
        if not chosen:
            return [(task.cursor, unique[0])]
        cases = [
            {"when": f"{chosen} == {expression_literal(str(then))}", "output_path": f"then_{number}"}
            for number, then in enumerate(unique, 1)
        ]
        task.step("then", "switch", {"cases": cases})
        return [(replace(task.cursor, port=f"then_{number}"), then) for number, then in enumerate(unique, 1)]

    def _succeeds(self, add: Callable[[], None], *, is_dry_run: bool = False) -> bool:
        """Return whether `add` can add its steps. The steps are removed if it cannot, and after a dry run."""
        has_succeeded = False
        with suppress(UnsupportedTaskError), self._task.rollback_on_error():
            add()
            has_succeeded = True
            if is_dry_run:
                raise UnsupportedTaskError
        return has_succeeded
