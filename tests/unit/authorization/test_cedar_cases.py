"""The cases of Cedar's own integration tests give the same decisions, reasons and errors here."""

import json
from pathlib import Path

import pytest

from node.authorization.cedar import CedarPolicySet, policies_by_name

CASES = Path(__file__).resolve().parents[4] / "shared" / "public" / "cedar"
FILES = sorted(CASES.glob("tests/*/*.json"))


@pytest.mark.skipif(not FILES, reason="no shared/public/cedar beside the project")
@pytest.mark.parametrize("path", FILES, ids=lambda path: f"{path.parent.name}-{path.stem}")
def test_a_case_is_decided_as_by_cedar(path: Path) -> None:
    case = json.loads(path.read_text())
    text = (CASES / case["policies"]).read_text()
    entities = (CASES / case["entities"]).read_text()
    by_place = {name: f"policy{place}" for place, name in enumerate(policies_by_name(text))}
    policies = CedarPolicySet(policies_by_name(text), (CASES / case["schema"]).read_text())
    assert case["requests"]
    for asked in case["requests"]:
        request = {name: asked[name] for name in ("principal", "action", "resource", "context")}
        found = policies.evaluate(request, entities)
        assert found.is_allowed == (asked["decision"] == "allow"), asked["description"]
        assert sorted(by_place[name] for name in found.rules) == sorted(asked["reason"])
        failed = [name for error in found.errors for name in by_place if f"`{name}`" in error]
        assert sorted(by_place[name] for name in failed) == sorted(asked["errors"])
