"""Decides whether a fact is classified for a whole workflow, or is only encrypted in one execution.

A classified fact is removed from all earlier rows of its workflow. An encrypted value alone does not prove that: a
result that an operator supplies gets every data class of its execution, and so does a value from a parent or child.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from typing import Final

from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.journal import EntryKind, JournalEntry, operation_of
from node.language.classification.declarations import PERSONAL
from node.language.classification.propagation import ClassPropagator
from node.language.definition import LoadError
from node.language.loading.loader import load
from node.language.messages import ControlPlan, WorkflowClassification
from node.language.packages.placeholders import placeholder_packages_for
from node.language.plan import Plan, compile_plan
from node.language.policies.node_labels import placeholder_step_types
from node.language.steps.registry import V1_STEP_TYPES
from node.language.v2.lint.fact_checks import classified_facts
from node.language.versions.fingerprint import parse_definition_json
from node.values.classified_format import may_contain_classified
from node.values.references import fields_of, text_of_element

_CACHED_RESULTS_MAX: Final = 64


class FactClassifier:
    """Holds the data classification of one workflow definition."""

    def __init__(self, payload: bytes, control: ControlPlan) -> None:
        self._payload = payload
        self._control = control
        self._facts_by_inputs: dict[frozenset[str], frozenset[str]] = {}

    def covers_workflow(self, x: Execution, *, is_reencrypted: bool) -> bool:
        """Return whether the execution is classified because its workflow is, and not because of its parent."""
        return bool(x.key_rows) and (is_reencrypted or self._control.marks is not None or _is_top_level(x))

    def classified(self, x: Execution, encrypted: Sequence[str], *, is_reencrypted: bool) -> Sequence[str]:
        """Return those of the execution's encrypted facts that are classified for the whole workflow."""
        if not encrypted or (self._control.marks is None and not is_reencrypted):
            return ()
        # `privacy reclassify` also applies the classes from `privacy classify`, which the definition does not contain.
        if (is_reencrypted or self._plan is None) and not has_operator_values(x):
            return encrypted
        declared = self._facts_reading(_classified_inputs(x) if _is_top_level(x) else frozenset())
        return [fact for fact in encrypted if fact in declared]

    def _facts_reading(self, inputs: frozenset[str]) -> frozenset[str]:
        """Return the facts that depend on one of these inputs, or on a class in the definition."""
        if self._plan is not None and inputs not in self._facts_by_inputs:
            if len(self._facts_by_inputs) >= _CACHED_RESULTS_MAX:
                self._facts_by_inputs.clear()
            classifications = [
                self._control.marks or WorkflowClassification(),
                WorkflowClassification(inputs=dict.fromkeys(inputs, PERSONAL)),
            ]
            given = parse_definition_json(self._payload).get("facts")
            found = classified_facts(self._plan, ClassPropagator(self._plan, classifications), given)
            self._facts_by_inputs[inputs] = frozenset(found)
        return self._facts_by_inputs.get(inputs, frozenset())

    @cached_property
    def _plan(self) -> Plan | None:
        """Compile the definition without the user's code. Return None if this version cannot compile it."""
        try:
            packages = (
                placeholder_packages_for(self._payload, self._control) if self._control.packages else {}
            )
            registry = {**placeholder_step_types(parse_definition_json(self._payload)), **V1_STEP_TYPES}
            return compile_plan(load(self._payload, registry=registry, packages=packages))
        except LoadError:
            return None


def _is_top_level(x: Execution) -> bool:
    return x.parent is None and x.origin is None


def _classified_inputs(x: Execution) -> frozenset[str]:
    fields = (fields_of(x.context) if x.context is not None else None) or ()
    return frozenset(text_of_element(name) or "" for name, value in fields if may_contain_classified(value))


def has_operator_values(x: Execution) -> bool:
    """Return whether an operator may have supplied one of the execution's values."""
    return x.origin is not None or any(map(_supplies_value, x.journal))


def _supplies_value(entry: JournalEntry) -> bool:
    if entry.kind == EntryKind.OPERATION:
        return any(map(operation_of(entry).get, ("given", "edited", "skipped")))
    return entry.kind == EntryKind.RESOLVED or (entry.kind == EntryKind.REDRIVEN and entry.number < 0)
