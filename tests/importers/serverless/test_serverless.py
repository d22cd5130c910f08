"""Tests the Serverless Workflow importer with the specification's scenarios and examples."""

from __future__ import annotations

import json
import re
from collections import Counter
from functools import reduce

import pytest

from node.features.importers.converters.pipeline import import_source
from node.language.loading.source import read_source
from tests.importers.runner import run
from tests.importers.serverless.mock_server import serving
from tests.importers.serverless.spec_files import FOLDER, examples, scenarios

pytestmark = pytest.mark.skipif(not FOLDER.is_dir(), reason="the specification's files are not there")

KINDS = {"call", "do", "emit", "for", "fork", "listen", "raise", "run", "set", "switch", "try", "wait"}


@pytest.fixture(scope="module")
def server():
    with serving() as found:
        yield found


def test_no_scenario_is_skipped():
    written = sum(path.read_text().count("Scenario:") for path in FOLDER.glob("ctk/features/*"))
    assert len(scenarios()) == written >= 21


@pytest.mark.parametrize("scenario", scenarios(), ids=lambda each: each.name)
def test_a_scenario_gives_what_it_states(scenario, server):
    imported = import_source(
        re.sub(r"https://(petstore.swagger.io|httpbin.org)", server.url, scenario.workflow).encode()
    )
    assert imported.is_complete
    ran = run(imported, scenario.input)
    steps = {each.name: set(each.steps) for each in imported.constructs}
    (tree,) = imported.workflows.values()
    order = in_order(tree, {name for name in steps if steps[name] & ran.results.keys()}, steps)

    def at(path):
        return reduce(lambda value, key: value[key], path.split("."), ran.output)

    assert scenario.stated
    for sentence, value in scenario.stated:
        names = re.findall("'(.*?)'", sentence)
        match re.sub("'.*'", "X", sentence).removeprefix("the workflow ").split():
            case ["should", "complete", *more]:
                assert ran.status == "completed", ran.error
                assert not more or ran.output == value
            case ["should", "fault", *more]:
                assert (ran.status, "status" in json.loads(ran.error.message)) == ("failed", True)
                assert not more or json.loads(ran.error.message) == value
            case ["output", "should", "have", "properties", "X"]:
                assert None not in map(at, names)
            case ["output", "should", "have", "a", "X", "property", "with", "value:"]:
                assert at(names[0]) == value
            case ["output", "should", "have", "a", "X", "property", "containing", count, "items"]:
                assert len(at(names[0])) == int(count)
            case [task, "should", "run", "first" | "last" as place]:
                assert order[0 if place == "first" else -1] == task
            case [task, "should", "run", "after", other]:
                assert order.index(task) > order.index(other)
            case _:
                pytest.fail(f"a sentence that is not checked: {sentence}")


def test_an_expression_sees_the_document_of_its_workflow():
    ran = run(import_source((FOLDER / "examples" / "raise-inline.yaml").read_bytes()))
    assert (ran.error.code, ":0.1.0'" in json.loads(ran.error.message)["detail"]) == ("not_implemented", True)


def in_order(tree, names, steps):
    """Sort the task names by their number of upstream steps."""

    def before(step):
        sources = {edge["source"] for edge in tree["edges"] if edge["target"] == step}
        return sources.union(*map(before, sources))

    return sorted(names, key=lambda name: min(len(before(step)) for step in steps[name]))


def names_of_tasks(value, key=""):
    """Yield the name of everything that looks like a task, at any depth."""
    if isinstance(value, list):
        for entry in value:
            if key != "switch" and isinstance(entry, dict) and len(entry) == 1:
                yield from (
                    name for name, task in entry.items() if isinstance(task, dict) and task.keys() & KINDS
                )
            yield from names_of_tasks(entry)
    elif isinstance(value, dict):
        for name, inner in value.items():
            yield from names_of_tasks(inner, name)


@pytest.mark.parametrize("path", examples(), ids=lambda path: path.stem)
def test_the_report_of_an_example_has_each_of_its_constructs(path, monkeypatch):
    # Make the import fail on a step that does not load. Normally, such a step is replaced.
    monkeypatch.setattr("node.features.importers.converters.validation._ROUNDS_MAX", 0)
    parsed = read_source(path.read_text(), "yaml").value
    expected = Counter([*names_of_tasks(parsed), *parsed.keys() - {"document", "do", "use"}])
    for section in parsed.get("use", {}).values():
        expected.update(next(iter(each)) if isinstance(each, dict) else each for each in section)
    imported = import_source(path.read_bytes(), path.name)
    assert Counter(each.name for each in imported.constructs) == expected
    (tree,) = imported.workflows.values()
    steps = {step["id"]: step for step in tree["nodes"]}
    for each in imported.constructs:
        assert bool(each.how) == (each.verdict != "same")
        assert set(each.steps) <= steps.keys()
        if each.verdict == "not_carried_over" and each.kind != "setting":
            assert steps[each.steps[0]]["data"]["code"] == "not_carried_over"
            assert steps[each.steps[0]]["_source"]
    assert not re.search("workflow-runtime-secret|xoxp-", repr(imported))
