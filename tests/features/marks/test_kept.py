"""Kept marks and the way of classes, on a real node."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from tests.marks_rig import options, register, step
from tests.node_process import NodeProcess, node, run_cli
from thaiyyal.client import ApiError

pytestmark = pytest.mark.timeout(120)


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    folder = tmp_path_factory.mktemp("marks")
    with node(folder / "n", *options(folder)) as running:
        register(running, "notify", step("send", "http", url="https://mail.example.org/{{ inputs.to }}"))
        register(
            running,
            "refund",
            step("pay", "http", url="https://api.bank.example/{{ inputs.iban }}"),
            step("count", "expression", "none", expression="length(node.pay)"),
            step("tell", "sub_workflow", workflow_id="notify", inputs={"to": "{{ inputs.email }}"}),
            edges="pay>count count>tell",
            inputs={"email": {"type": "string"}, "iban": {"type": "string", "default": "DE02"}},
        )
        yield running


def test_the_way_has_kept_marks_and_follows_sub_workflows(served: NodeProcess) -> None:
    marked = run_cli(
        "data", "mark", "refund", "--subject", "inputs.email", "--class", "iban=payment", node=served
    )
    assert "input\temail\tpersonal" in marked.stdout, marked.stderr
    assert "the default of input iban is written into the workflow" in marked.stderr
    assert run_cli("workflows", "show", "refund", "--data", node=served).stdout.splitlines() == [
        "about  inputs.email",
        "",
        "payment",
        "  comes from  input iban",
        "  is in       pay",
        "  let go by   count",
        "  goes to     host api.bank.example (step pay)",
        "",
        "personal",
        "  comes from  input email",
        "  is in       tell, tell/send",
        "  goes to     workflow notify (step tell)",
        "              host mail.example.org (step tell/send)",
    ]
    with served.client() as client:
        assert client.marks.way("refund").hosts == {
            "api.bank.example": ["payment"],
            "mail.example.org": ["personal"],
        }
        assert client.marks.get("refund").inputs == {"email": ["personal"], "iban": ["payment"]}
        client.marks.remove("refund")
        client.marks.put("notify", steps={"send": "health"})
        assert [each.classes for each in client.marks.way("refund").steps] == [[], [], ["health"]]
        for gone in (client.marks.get, client.marks.remove):
            with pytest.raises(ApiError, match="no marks are kept"):
                gone("refund")


def test_a_workflow_that_starts_itself_is_followed_once(served: NodeProcess) -> None:
    register(served, "again", step("a", "sub_workflow", workflow_id="again", inputs={"x": "{{ inputs.x }}"}))
    with served.client() as client:
        assert "there is no subject" in client.marks.put("again", inputs={"x": "health"}).warnings[0]
        inner = client.marks.way("again").sub_workflows["a"]
    assert inner is not None
    assert inner.sub_workflows == {"a": None}


@pytest.mark.parametrize(
    ("marks", "said"),
    [
        ({}, "nothing is marked"),
        ({"inputs": {"iban": "money"}}, "there is no class money"),
        ({"inputs": {"iban": [f"c{n}" for n in range(9)]}}, "9 classes"),
        ({"subjects": ["context.emial"]}, "no input 'emial'; did you mean 'email'"),
        ({"subjects": ["node.pay"]}, "sees inputs and context only"),
        ({"steps": {"pey": "health"}}, "no step 'pey'; did you mean 'pay'"),
        ({"steps": {"pay": "none"}}, "lets go only"),
        ({"steps": {f"{n:0200}": "health" for n in range(100)}}, "marks_bytes_max"),
    ],
)
def test_marks_that_do_not_fit_are_refused(served: NodeProcess, marks: dict[str, Any], said: str) -> None:
    with served.client() as client, pytest.raises(ApiError, match=said):
        client.marks.put("refund", **marks)
