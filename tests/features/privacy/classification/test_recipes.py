"""Tests how the current classification tags are applied to the plan of an older version."""

from __future__ import annotations

import json
from typing import Any

from node.features.privacy.classification.recipes import apply_classification
from node.language.loading import loader
from node.language.messages import WorkflowClassification
from node.language.plan import Plan, compile_plan
from tests.support.rigs.classification_rig import step


def plan(*steps: dict[str, Any], **inputs: str) -> Plan:
    declared = {name: {"type": "string"} | ({"class": mark} if mark else {}) for name, mark in inputs.items()}
    return compile_plan(loader.load(json.dumps({"language": 2, "nodes": steps, "inputs": declared}).encode()))


def test_declassification_applies_only_to_an_unchanged_step() -> None:
    newest = plan(step("n", "expression", "none", expression="length(inputs.a)"), a="health")
    same, other = (
        plan(step("n", "expression", expression=text), a="") for text in ("length(inputs.a)", "inputs.a")
    )
    assert apply_classification(same, newest, WorkflowClassification()).steps == {"n": ()}
    assert apply_classification(other, newest, WorkflowClassification()).steps == {}
    assert apply_classification(newest, same, WorkflowClassification()).steps == {}, (
        "what is taken back counts no more"
    )


def test_a_possibly_renamed_input_or_step_gets_every_candidate_data_class() -> None:
    old = plan(step("fetch", "http", url="https://a.example"), account="", amount="")
    newest = plan(step("lookup", "http", "health", url="https://a.example"), iban="payment", amount="")
    marks = apply_classification(old, newest, WorkflowClassification())
    assert (marks.inputs["account"], marks.steps["fetch"]) == (("payment",), ("health",))
    assert "amount" not in marks.inputs
