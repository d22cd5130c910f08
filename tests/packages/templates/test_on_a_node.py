"""Tests that every built-in template works against real servers, and that its samples have realistic shapes.

The tests are in one file so that they run in one process, and share a node and the servers.
"""

from __future__ import annotations

import pytest

from tests.packages.templates.rig import DeployedTemplate, running_rig
from tests.packages.templates.runs import all_runs
from tests.packages.templates.shapes import difference, values_of
from tests.support.samples.built_in_templates import NAMES

pytestmark = pytest.mark.shard("templates")

RUNS = all_runs()


@pytest.fixture(scope="module")
def rig(request, tmp_path_factory):
    chosen = [item for item in request.session.items if getattr(item, "function", None) is test_it_works]
    names = [item.callspec.params["name"] for item in chosen]
    with running_rig(tmp_path_factory.mktemp("templates"), names) as running:
        yield running


def test_every_template_has_a_run():
    assert sorted(RUNS) == NAMES


@pytest.mark.parametrize("name", [name for name in NAMES if name in RUNS])
def test_it_works(rig, name):
    used = DeployedTemplate(rig, name)
    for run in RUNS[name]:
        run(used)
    used.close()
    assert "\n".join(used.wrong_samples()) == ""


@pytest.mark.parametrize(
    ("sampled", "real", "told"),
    [
        ({"rows": [{"id": 1}], "next": "a"}, {"rows": [{"id": 2.5}], "next": None}, ""),
        ({"$text": "a"}, b"\xff", ""),
        ([{"id": 7}], {"rows": []}, "result is an object, and in the sample an array"),
        ({"a": 1}, {"a": 1, "b": 2}, "result has ['a', 'b'], and in the sample ['a']"),
        (
            {"rows": [{"id": "7"}]},
            {"rows": [{"id": 7}]},
            "result.rows[].id is a number, and in the sample a text",
        ),
        ([1], [], "result is empty, and so does not show what its elements are"),
    ],
)
def test_a_sample_with_a_different_shape_is_reported(sampled, real, told):
    assert difference(sampled, real) == told


def test_results_are_found_in_loops_and_attempts():
    entry = [None, {"$each": [1]}, [{"$timeout": True}, {"$attempts": [{"$error": {}}, {"$value": 2}]}]]
    assert list(values_of(entry, 2)) == [[1], 2]
