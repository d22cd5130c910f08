"""Patches a workflow after its importer has finished, and keeps the import report in sync."""

from __future__ import annotations

from msgspec.structs import replace

from node.features.importers.converters.report import (
    NOT_CARRIED_OVER,
    ImportedConstruct,
    ImportResult,
    Tree,
    Verdict,
    escape_templates,
)


class WorkflowPatcher:
    """Patches one imported workflow. Call `close` at the end to update the edges."""

    def __init__(self, imported: ImportResult, workflow_id: str) -> None:
        self._constructs = imported.constructs
        self._workflow_id = workflow_id
        self._tree = imported.workflows[workflow_id]
        self._ids = {step["id"] for step in self._tree["nodes"]}
        self._guards: dict[str, str] = {}
        self._failing: set[str] = set()
        self._construct_indexes = {
            step: index
            for index, each in enumerate(imported.constructs)
            if each.workflow in (workflow_id, "")
            for step in each.steps
        }

    def report_difference(self, step_id: str, how: str) -> None:
        self._report(step_id, "different", how)

    def fail_before(self, step: Tree, reason: str) -> None:
        """Insert a failing placeholder before `step`, which is left unchanged for the user to fix."""
        reason += (
            f" This placeholder only blocks the step {step['id']}, and needs no replacement. After you correct that "
            "step, connect the incoming edges of the placeholder to it, and delete the placeholder."
        )
        guard = f"before_{step['id']}"
        while guard in self._ids:
            guard += "_"
        self._ids.add(guard)
        self._guards[step["id"]] = guard
        self._tree["nodes"].append({"id": guard, **_placeholder_fields(step["id"], reason)})
        self._report(step["id"], "not_carried_over", reason, guard)

    def fail_instead(self, step: Tree, reason: str) -> None:
        """Replace `step` with a failing placeholder.

        The step's definition is saved in `_source`, unless that already holds the construct from the imported file.
        """
        reason += f" {self._instructions(step)}"
        edges = [
            each for each in self._tree["edges"] if each["source"] == step["id"] and "sourceHandle" in each
        ]
        if edges:
            ports = ", ".join(f"{each['sourceHandle']} to {each['target']}" for each in edges)
            reason += f" Restore the ports of its outgoing edges: {ports[:500]}."
        step.setdefault("_source", {key: step[key] for key in ("type", "data", "policy") if key in step})
        step.pop("policy", None)
        step.update(_placeholder_fields(step["id"], reason))
        self._failing.add(step["id"])
        self._report(step["id"], "not_carried_over", reason, step["id"])

    def _instructions(self, step: Tree) -> str:
        """Describe what the replacement of a refused step receives and must return."""
        edges = [each for each in self._tree["edges"] if each["target"] == step["id"]]
        sources = ", ".join(dict.fromkeys(each["source"] for each in edges))[:300]
        if any(each.get("sourceHandle") == "item" for each in edges):
            receives = f"runs for each element of the loop {sources}, which it reads as `item`"
        else:
            receives = f"receives the result of {sources} as `input`" if edges else "has no input"
        returns = f"the result of a `{step['type']}` step"
        if step["type"] == "http":
            is_full = step["data"].get("response") == "full"
            returns = "an object with `status`, `headers` and `body`" if is_full else "the response body"
        return (
            "Copy the step back from `_source`, and correct that field. "
            f"Any other replacement {receives}, and must return {returns}."
        )

    def close(self) -> None:
        """Update the edges. Edges that leave a placeholder lose their ports, so that nothing catches its failure."""
        for edge in self._tree["edges"]:
            edge["target"] = self._guards.get(edge["target"], edge["target"])
            if edge["source"] in self._failing:
                edge.pop("sourceHandle", None)
        self._tree["edges"] += [{"source": guard, "target": step} for step, guard in self._guards.items()]

    def _report(self, step_id: str, verdict: Verdict, how: str, *first: str) -> None:
        """Update the step's report entry.

        `first` names the placeholder, because the report shows the first step of a construct.
        """
        if step_id not in self._construct_indexes:
            self._construct_indexes[step_id] = len(self._constructs)
            self._constructs.append(
                ImportedConstruct(step_id, "step", "same", "", self._workflow_id, (step_id,))
            )
        index = self._construct_indexes[step_id]
        before = self._constructs[index]
        if before.verdict == verdict:
            how = before.how if how in before.how else f"{before.how} {how}"
        elif before.verdict == "not_carried_over":
            return
        steps = tuple(dict.fromkeys((*first, *before.steps)))
        self._constructs[index] = replace(before, verdict=verdict, how=how, steps=steps)


def _placeholder_fields(step_id: str, reason: str) -> Tree:
    message = escape_templates(f"{step_id} is not carried over. {reason}")
    return {"type": "fail", "data": {"code": NOT_CARRIED_OVER, "message": message}}
