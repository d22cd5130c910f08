"""Tests that parts of a value that only quote the workflow definition do not count as differences."""

import pytest

from node.features.debugging.replay.quotations import is_same_error
from node.features.debugging.replay.requests import compare_requests
from node.features.debugging.replay.value_diff import diff_values
from node.language.policies.node_labels import placeholder_step_type
from node.language.steps.base import RunState, Services, Step
from node.language.v2.step_types import V2_STEP_TYPES
from node.language.v2.steps.control import error_value
from node.language.values import to_json
from tests.unit.debugging.replay.step_requests import step_request


def result(kind, data):
    return V2_STEP_TYPES[kind].run(Step("s", kind, data), [[1.0, 2.0]], RunState(), Services())


def case(when):
    return {"when": when, "output_path": when.strip()}


@pytest.mark.parametrize(
    ("kind", "old", "new"),
    [
        *[
            (kind, {"condition": "1<2"}, {"condition": "1 < 3"})
            for kind in ("condition", "filter", "find", "partition", "while_loop")
        ],
        ("switch", {"cases": [case("true")]}, {"cases": [case("false"), case(" true")]}),
        ("delay", {"duration": "1h"}, {"duration": "60m"}),
        ("throttle", {"requests_per_second": 1}, {"requests_per_second": 2}),
        ("rate_limiter", *[{"max_requests": n, "per_duration": f"{n}s"} for n in (1, 2)]),
        ("cache", *[{"cache_op": "set", "cache_key": "k", "ttl": ttl} for ttl in ("1h", "60m")]),
    ],
)
def test_step_data_quoted_in_a_result_is_ignored_wherever_it_is_passed(kind, old, new):
    was, would_be = ({"values": [result(kind, data)]} for data in (old, new))
    assert diff_values(was, would_be)
    assert not diff_values(was, would_be, renamed={})


def test_fields_of_these_names_count_in_other_objects():
    was = {"condition": "new", "case": "a", "step": "pay", "duration": "1h", "message": "pay"}
    would_be = {"condition": "used", "case": "b", "step": "charge", "duration": "2h", "message": "charge"}
    assert len(diff_values(was, would_be, renamed={"pay": "charge"}).fields) == 5


def failed(step, message="GET https://shop.example/pay answered 404"):
    return error_value(step, code="c", message=message, type="", attempts=1, place=f"each[0].{step}")


def test_an_error_is_the_same_under_the_new_id_of_its_step_and_under_no_other():
    assert not diff_values(failed("pay"), failed("my pay"), renamed={"pay": "my pay"})
    assert diff_values(failed("pay"), failed("other"), renamed={"pay": "my pay"})
    assert diff_values(failed("pay"), failed("pay", "it is gone"), renamed={"pay": "my pay"})


@pytest.mark.parametrize(
    ("would_be", "is_same"),
    [
        ("step 'b' has no result for a (at character 3 of: 1+node.b)", True),
        ("step 'b' has no result for b (at character 1 of: node.b)", True),
        ("step 'c' has no result for a (at character 1 of: node.a)", False),
        ("step 'b' has no result for a, either (at character 1 of: node.a)", False),
    ],
)
def test_the_texts_of_errors_are_compared_without_ids_and_expressions(would_be, is_same):
    was = "step 'a' has no result for a (at character 1 of: node.a)"
    assert is_same_error(was, would_be, {"a": "b", "b": "a"}) == is_same


def test_an_error_of_a_renamed_step_is_equal_for_a_function_but_not_in_an_http_body():
    def holds(kind, data, **more):
        old, new = (step_request(kind, data, to_json(failed(id)), **more) for id in ("pay", "charge"))
        return compare_requests(old, new, {"pay": "charge"}).is_response_valid

    assert holds("tell", {}, types={"tell": placeholder_step_type("tell", "write")})
    assert not holds("http", {"url": "https://shop.example/", "method": "POST", "body": "{{ input }}"})
