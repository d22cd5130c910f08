"""Tests compensations, `finally`, races, restarts and detached children with classified and encrypted values."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from node.features.privacy.erasure.obstacles import ObstacleFinder
from node.features.privacy.protection.key_rows import execution_of, key_rows_of
from tests.process.privacy.test_encryption import found_in_files
from tests.support.nodes.embedded_node import EmbeddedNode, embedded_node
from tests.support.rigs.classification_rig import options, person, register, run, step
from tests.waiting import eventually

pytestmark = [pytest.mark.shard("privacy"), pytest.mark.timeout(240)]

WHO = {"who": {"type": "string", "class": "personal"}}
OF_WHO = {"subject": ["inputs.who"], "inputs": WHO}


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EmbeddedNode]:
    folder = tmp_path_factory.mktemp("sagas")
    with embedded_node(folder / "n", *options(folder), "--encrypt-payloads") as running:
        yield running


@pytest.fixture(scope="module")
def viewer(served: EmbeddedNode) -> Callable[..., Any]:
    return person(served, "viewer")


def undone_by(id: str, own: dict[str, Any]) -> dict[str, Any]:
    return own | {"policy": {"undo": id}}


def say(id: str, message: str) -> dict[str, Any]:
    return step(id, "log", message=message)


def get(node: EmbeddedNode, id: str, more: str = "?wait_s=20") -> Any:
    return node.request("GET", f"/v1/executions/{id}{more}")


def lines(node: EmbeddedNode, id: str, count: int) -> list[str]:
    eventually(lambda: len(get(node, id, "/logs")["lines"]) >= count, what="the log lines", timeout_s=20)
    return [line["text"] for line in get(node, id, "/logs")["lines"]]


def chain(node: EmbeddedNode, workflow: str, count: int) -> list[str]:
    """Wait for this many executions of a workflow, and return their IDs, oldest first."""

    def listed() -> list[Any]:
        return node.request("GET", f"/v1/executions?workflow={workflow}&limit=200")["executions"]

    eventually(lambda: len(listed()) == count, what="the executions")
    return [each["id"] for each in reversed(listed())]


def assert_hidden(node: EmbeddedNode, viewer: Callable[..., Any], text: str, *ids: str) -> None:
    paths = [
        f"/v1/executions/{id}{more}"
        for id in ids
        for more in ("?steps=1", "/history", "/logs", "/definition")
    ]
    assert [path for path in paths if text in json.dumps(viewer("GET", path))] == []
    assert found_in_files(node.data_dir, text) == []


def found(node: EmbeddedNode, subject: str) -> set[str]:
    with node.client() as client:
        return {each["id"] for each in client.subject_requests.find(subject)["items"]}


def test_compensations_of_loop_items_and_finally_steps_mask_what_they_read(served, viewer) -> None:
    register(
        served,
        "batch",
        step("each", "for_each", items="{{ inputs.people }}", subject="item", max_concurrency=1),
        step("name", "expression", expression="item + '!'"),
        undone_by("unbook", step("book", "expression", expression="1")),
        say("unbook", "{{ item }} {{ input.input }} {{ node.name }}"),
        step("stop", "fail", message="no room for {{ inputs.people[0] }}"),
        say("close", "{{ input.error.message }}"),
        edges="each>name>item name>book each>stop>done",
        inputs={"people": {"type": "array", "class": "personal"}},
        policy={"finally": "close"},
    )
    id = run(served, "batch", people=["ann1@example.org", "bob1@example.org"])["id"]
    *undone, closed = lines(served, id, 3)
    assert undone == [
        f"{name}1@example.org {name}1@example.org! {name}1@example.org!" for name in ("bob", "ann")
    ]
    assert "no room for ann1@example.org" in closed
    assert_hidden(served, viewer, "1@example.org", id)
    with served.client() as client:
        assert client.classification.reclassify("batch").unchanged == 1
        client.erasure.erase("bob1@example.org", why="asked", shared=True)
    eventually(lambda: "bob1" not in json.dumps(lines(served, id, 3)), what="the erasure")


def test_a_field_named_item_is_masked_in_a_compensation_outside_loops(served, viewer) -> None:
    register(
        served,
        "field",
        undone_by("wrap", step("book", "expression", expression="inputs.who")),
        step("wrap", "set", values={"item": "{{ input.result }}"}),
        step("read", "expression", expression="item.item"),
        say("tell", "{{ input }}"),
        step("stop", "fail"),
        edges="book>stop wrap>read read>tell",
        **OF_WHO,
    )
    id = run(served, "field", who="cy2@example.org")["id"]
    assert "cy2@example.org" in lines(served, id, 1)[0]
    assert_hidden(served, viewer, "cy2@example.org", id)


def test_a_race_and_a_detached_child_retain_the_classes_of_their_values(served, viewer) -> None:
    register(served, "echo", step("echo", "expression", expression="inputs.text"))
    register(
        served,
        "race",
        step("fast", "expression", expression="inputs.who"),
        step("slow", "wait_signal", name="never"),
        step("first", "race"),
        step("child", "sub_workflow", workflow_id="echo", inputs={"text": "{{ input.value }}"}, wait=False),
        edges="fast>first slow>first first>child",
        **OF_WHO,
    )
    parent = run(served, "race", who="di3@example.org")
    child = parent["final_output"]["execution_id"]
    assert get(served, child)["final_output"] == "di3@example.org"
    assert_hidden(served, viewer, "di3@example.org", parent["id"], child)
    assert found(served, "di3@example.org") == {parent["id"], child}


def register_counter(node: EmbeddedNode, name: str, last: int, next_inputs: Any, **more: Any) -> None:
    """Register a workflow that restarts until its input `n` is `last`, and then waits for the signal `go`."""
    register(
        node,
        name,
        step("more", "condition", condition=f"inputs.n < {last}"),
        step("again", "restart", inputs=next_inputs),
        step("go", "wait_signal", "health" if "subject" in more else "", name="go"),
        step("end", "expression", expression="[inputs.note, input.payload]"),
        edges="more>again>true more>go>false go>end",
        **more,
    )


@pytest.mark.parametrize("size", [0, 300_000])
def test_each_successor_is_found_and_erased_and_masks_only_classified_inputs(served, viewer, size) -> None:
    name, who, padding = f"chain{size}", f"ed{size}@example.org", "." * size
    register_counter(
        served,
        name,
        2,
        {"who": "{{ inputs.who }}", "n": "{{ inputs.n + 1 }}", "note": "for {{ inputs.who }}" + padding},
        **OF_WHO,
    )
    run(served, name, who=who, n=0)
    ids = chain(served, name, 3)
    served.request("POST", f"/v1/executions/{ids[2]}/signals/go", {"payload": "flu"})
    assert get(served, ids[2])["status"] == "completed"
    if not size:
        assert get(served, ids[2])["final_output"] == [f"for {who}", "flu"]
        shown = viewer("GET", f"/v1/executions/{ids[2]}/definition")["inputs"]
        assert shown == {"who": "[personal]", "n": 2, "note": "[personal]"}
    assert_hidden(served, viewer, who, *ids)
    assert found(served, who) == set(ids)
    with served.client() as client:
        assert client.classification.reclassify(name).failed == 0
        client.erasure.erase(who, why="asked")
    eventually(
        lambda: who not in json.dumps([get(served, id, "/definition") for id in ids]), what="the erasure"
    )


def test_a_predecessor_about_another_person_is_erased_while_the_chain_runs(served) -> None:
    register(
        served,
        "people",
        step("next", "wait_signal", "personal", name="next"),
        step("again", "restart", inputs={"who": "{{ input.payload }}"}),
        edges="next>again",
        **OF_WHO,
    )
    first = run(served, "people", 0, who="fay5@example.org")["id"]
    served.request("POST", f"/v1/executions/{first}/signals/next", {"payload": "gus5@example.org"})
    _, second = chain(served, "people", 2)
    assert (found(served, "fay5@example.org"), found(served, "gus5@example.org")) == ({first}, {second})
    with served.client() as client:
        client.erasure.erase("fay5@example.org", why="asked")
    eventually(lambda: "fay5" not in json.dumps(get(served, first, "/definition")), what="the erasure")
    assert get(served, second, "/definition")["inputs"] == {"who": "gus5@example.org"}


def test_an_unread_classified_signal_stays_readable_over_several_restarts(served, viewer) -> None:
    register(
        served,
        "unread",
        step("start", "wait_signal", name="start"),
        step("go", "wait_signal", "health", name="go"),
        step("more", "condition", condition="input.payload == 'more'"),
        step("again", "restart"),
        edges="start>more more>again>true more>go>false",
        **OF_WHO,
    )
    id = run(served, "unread", 0, who="hal6@example.org")["id"]
    served.request("POST", f"/v1/executions/{id}/signals/go", {"payload": "measles6"})
    for count, payload in enumerate(("more", "more", "enough"), start=1):
        id = chain(served, "unread", count)[-1]
        served.request("POST", f"/v1/executions/{id}/signals/start", {"payload": payload})
    assert get(served, id)["final_output"]["payload"] == "measles6"
    assert_hidden(served, viewer, "measles6", id)
    assert_hidden(served, viewer, "hal6@example.org", id)


def register_batch_chain(node: EmbeddedNode, name: str, last: int) -> None:
    register(
        node,
        name,
        step("each", "for_each", items="{{ inputs.people }}", subject="item"),
        step("one", "expression", expression="item"),
        step("more", "condition", condition=f"inputs.n < {last}"),
        step("again", "restart", inputs={"people": [], "n": "{{ inputs.n + 1 }}", "seen": "{{ node.each }}"}),
        edges="each>one>item each>more>done more>again>true",
        inputs={"people": {"type": "array", "class": "personal"}},
    )


def test_a_successor_with_values_of_loop_items_is_found_by_their_subjects(served) -> None:
    register_batch_chain(served, "carry", 2)
    run(served, "carry", people=["ida7@example.org"], n=0)
    ids = chain(served, "carry", 3)
    assert found(served, "ida7@example.org") == set(ids)


def test_values_of_loop_items_are_passed_through_a_limited_number_of_restarts(served, monkeypatch) -> None:
    monkeypatch.setattr("node.features.privacy.protection.key_lifecycle.restarts_with_batch_data_max", 2)
    register_batch_chain(served, "endless", 99)
    run(served, "endless", people=["jo8@example.org"], n=0)
    assert "restarts_with_batch_data_max" in get(served, chain(served, "endless", 3)[-1])["error"]["message"]


def test_a_chain_becomes_classified_at_its_next_restarts_and_can_be_reclassified(served, viewer) -> None:
    register(
        served,
        "later",
        step("next", "wait_signal", name="next"),
        step("again", "restart"),
        edges="next>again",
    )
    run(served, "later", 0, who="kim9@example.org")
    with served.client() as client:
        client.classification.put("later", subjects=["inputs.who"])
        for count in (1, 2):
            served.request("POST", f"/v1/executions/{chain(served, 'later', count)[-1]}/signals/next", {})
        ids = chain(served, "later", 3)
        assert_hidden(served, viewer, "kim9@example.org", ids[2])
        client.classification.reclassify("later")
    assert_hidden(served, viewer, "kim9@example.org", *ids)
    assert found(served, "kim9@example.org") == set(ids)


def test_the_large_inputs_of_a_successor_can_be_reclassified(served, viewer) -> None:
    register_counter(served, "large", 1, {"n": 1, "note": "{{ inputs.note }}" + "." * 300_000})
    run(served, "large", n=0, note="mo12@example.org")
    ids = chain(served, "large", 2)
    served.request("POST", f"/v1/executions/{ids[1]}/signals/go", {"payload": 1})
    assert get(served, ids[1])["status"] == "completed"
    with served.client() as client:
        client.classification.put("large", inputs={"note": "health"})
        assert client.classification.reclassify("large").encrypted == 2
    for reader, is_shown in ((served.request, True), (viewer, False)):
        inputs = reader("GET", f"/v1/executions/{ids[1]}/definition")["inputs"]
        assert ("mo12@example.org" in json.dumps(read_payloads(reader, inputs))) == is_shown


def read_payloads(request: Callable[..., Any], value: Any) -> Any:
    is_reference = isinstance(value, dict) and "$payload" in value
    return request("GET", f"/v1/payloads/{value['$payload']}") if is_reference else value


def test_the_successor_in_an_encrypted_tenant_reads_its_inputs(served) -> None:
    register_counter(served, "plain", 1, {"n": 1, "note": "{{ inputs.note }}"})
    run(served, "plain", n=0, note="secret10")
    last = chain(served, "plain", 2)[-1]
    served.request("POST", f"/v1/executions/{last}/signals/go", {"payload": 1})
    assert get(served, last)["final_output"] == ["secret10", 1]
    assert get(served, last, "/definition")["inputs"] == {"n": 1, "note": "secret10"}
    assert found_in_files(served.data_dir, "secret10") == []


def test_a_completed_child_compensates_with_its_reclassified_values(served, viewer) -> None:
    register(
        served,
        "rooms",
        step("each", "for_each", items="{{ [inputs.who] }}"),
        undone_by("unbook", step("book", "expression", expression="item")),
        say("unbook", "{{ item }} {{ input.result }}"),
        edges="each>book>item",
    )
    register(
        served,
        "trip",
        step("rooms", "sub_workflow", workflow_id="rooms", inputs={"who": "{{ inputs.who }}"}),
        step("wait", "wait_signal", name="never"),
        edges="rooms>wait",
    )
    parent = run(served, "trip", 0, who="lu11@example.org")["id"]
    [child] = chain(served, "rooms", 1)
    assert get(served, child)["status"] == "completed"
    with served.client() as client:
        client.classification.put("rooms", subjects=["inputs.who"])
        assert client.classification.reclassify("rooms").encrypted == 1
    served.request("POST", f"/v1/executions/{parent}/cancel", {})
    assert lines(served, child, 1) == ["lu11@example.org lu11@example.org"]
    assert_hidden(served, viewer, "lu11@example.org", child)


def test_a_compensation_reads_the_outcome_of_a_child_that_its_step_never_received(served, viewer) -> None:
    register(
        served,
        "seat",
        step("go", "wait_signal", name="go"),
        step("seat", "expression", expression="inputs.text"),
        edges="go>seat",
    )
    book = step("book", "sub_workflow", workflow_id="seat", inputs={"text": "{{ inputs.who }}"})
    register(served, "flight", undone_by("unbook", book), say("unbook", "{{ input.result.value }}"), **OF_WHO)
    parent = run(served, "flight", 0, who="ned13@example.org")["id"]
    [child] = chain(served, "seat", 1)
    served.request("POST", f"/v1/executions/{parent}/pause", {})
    served.request("POST", f"/v1/executions/{child}/signals/go", {})
    assert get(served, child)["status"] == "completed"
    served.request("POST", f"/v1/executions/{parent}/cancel", {})
    assert lines(served, parent, 1) == ["ned13@example.org"]
    assert_hidden(served, viewer, "ned13@example.org", parent, child)


def retained(node: EmbeddedNode, ids: list[str]) -> list[bool]:
    """Return for each execution whether the retention period of its keys has yet to start."""

    def read() -> list[bool]:
        state = node.parts.voter.coordinator.state
        rows = {execution_of(id, row): id for id, row in key_rows_of(state).page(limit=10_000)}
        return [ObstacleFinder(state).retention_start(rows[id]) is None for id in ids]

    return node.call(read)


def test_the_keys_of_a_restarted_child_expire_while_its_parent_waits(served) -> None:
    register_counter(served, "rounds", 2, {"who": "{{ inputs.who }}", "n": "{{ inputs.n + 1 }}"}, **OF_WHO)
    inputs = {"who": "{{ inputs.who }}", "n": 0}
    register(served, "caller", step("call", "sub_workflow", workflow_id="rounds", inputs=inputs), **OF_WHO)
    parent = run(served, "caller", 0, who="oz14@example.org")["id"]
    ids = chain(served, "rounds", 3)
    assert retained(served, ids) == [False, False, True]
    assert found(served, "oz14@example.org") == {parent, *ids}
    hold = "privacy", "legal-holds", "set", "case14", "--execution", parent, "--why", "audit"
    assert served.cli(*hold).returncode == 0
    assert retained(served, ids) == [True, True, True]


def test_an_unread_offloaded_signal_retains_only_the_keys_of_its_first_receiver(served) -> None:
    register(
        served,
        "offloaded",
        step("start", "wait_signal", name="start"),
        step("go", "wait_signal", "health", name="go"),
        step("more", "condition", condition="input.payload == 'more'"),
        step("again", "restart"),
        step("size", "expression", expression="length(input.payload)"),
        edges="start>more more>again>true more>go>false go>size",
        **OF_WHO,
    )
    run(served, "offloaded", 0, who="pia15@example.org")
    for count in range(1, 5):
        url = f"/v1/executions/{chain(served, 'offloaded', count)[-1]}/signals"
        if count in (1, 3):
            served.request("POST", f"{url}/go", {"payload": "." * (300_000 + count)})
        served.request("POST", f"{url}/start", {"payload": "more"})
    ids = chain(served, "offloaded", 5)
    assert retained(served, ids) == [True, False, True, False, True]
    served.request("POST", f"/v1/executions/{ids[-1]}/signals/start", {"payload": "enough"})
    assert get(served, ids[-1])["final_output"] == 300_001
