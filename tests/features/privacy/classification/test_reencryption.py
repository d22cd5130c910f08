"""Tests re-encryption of executions that predate their classification tags, on real nodes."""

from __future__ import annotations

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

import pytest

from tests.process.privacy.test_encryption import found_in_files
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.embedded_node import EmbeddedNode, embedded_node, run_cli
from tests.support.rigs.classification_rig import options, person, register, run, step
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal.client import ApiError

pytestmark = [pytest.mark.shard("privacy"), pytest.mark.timeout(240)]

WHO = "xyzzy73915@example.org"
ECHO = step("echo", "expression", expression="inputs.who")


@pytest.fixture(scope="module", params=[(), pytest.param(("--encrypt-payloads",), marks=pytest.mark.slow)])
def served(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[EmbeddedNode]:
    folder = tmp_path_factory.mktemp("reseal")
    with embedded_node(folder / "n", *options(folder), *request.param) as running:
        yield running


def get(node: EmbeddedNode, id: str, more: str = "?wait_s=20") -> Any:
    return node.request("GET", f"/v1/executions/{id}{more}")


def run_everything(node: EmbeddedNode) -> list[str]:
    """Run an execution that fails with `WHO` in every kind of value.

    Return the IDs of the execution, a fork of it, and its child.
    """
    register(node, "inner", ECHO)
    register(
        node,
        "all",
        step("hello", "set", values={"text": "hello {{ inputs.who }}", "big": "{{ inputs.big }}"}),
        ECHO | {"policy": {"concurrency": {"max": 1, "key": "inputs.who", "scope": "workflow"}}},
        step("keep", "cache", cache_op="set", cache_key="{{ inputs.who }}"),
        step("note", "variable", var_op="set", var_name="v"),
        step("say", "log", message="{{ inputs.who }}"),
        step("child", "sub_workflow", workflow_id="inner", inputs={"who": "{{ inputs.who }}"}),
        step("boss", "approval", name="boss", title="for {{ inputs.who }}", show={"who": "{{ inputs.who }}"}),
        step("wrong", "always_fails", "none", message="it said {{ inputs.who }}"),
        step("each", "for_each", items="{{ [1, 2] }}", max_concurrency=1),
        step("body", "expression", expression="inputs.who"),
        step("last", "expression", expression="item == 1 ? input : number(input)"),
        step("late", "wait_signal", name="late"),
        edges="hello>echo echo>keep keep>note note>say say>child child>boss boss>wrong>approved "
        "wrong>each>error each>body>item body>last each>late>done",
    )
    id = run(node, "all", 0, who=WHO, big=WHO + "." * 100_000, amount=40)["id"]
    node.request("POST", f"/v1/executions/{id}/signals/late", {"payload": WHO})
    node.request("POST", f"/v1/executions/{id}/signals/boss", {"payload": {"approved": True, "comment": WHO}})
    view = get(node, id)
    assert WHO in view["error"]["message"], view["error"]
    fork = node.request("POST", f"/v1/executions/{id}/fork", {"from_step": "each"})["id"]
    assert get(node, fork)["status"] == "failed"
    eventually(lambda: get(node, id, "/logs")["lines"], what="its line")
    return [id, fork, node.request("GET", "/v1/executions?workflow=inner")["executions"][0]["id"]]


def test_reencrypted_values_read_the_same_and_leave_no_plaintext_on_disk(served: EmbeddedNode) -> None:
    ids, viewer = run_everything(served), person(served, "viewer")
    paths = [f"/v1/executions/{id}{more}" for id in ids for more in ("?steps=1", "/history", "/definition")]
    paths.append(f"/v1/executions/{ids[0]}/questions/boss")
    before = [served.request("GET", path) for path in paths]
    with served.client() as client:
        with pytest.raises(ApiError, check=transcribed()):
            client.classification.reclassify("all")
        client.classification.put("all", subjects=["inputs.who"], inputs={"big": "health"})
        assert client.classification.reclassify("all", dry_run=True).encrypted == 3
        assert [viewer("GET", path) for path in paths] == before
        assert get(served, ids[0], "/at/1")["inputs"]["who"] == WHO
        done = run_cli("privacy", "reclassify", "all", node=served)
        assert (done.returncode, done.stdout) == (0, transcribed(3)), done.stderr
        assert done.stderr.splitlines()[-1] == transcribed()
        assert found_in_files(served.data_dir, WHO) == []
        assert [served.request("GET", path) for path in paths] == before
        assert WHO not in json.dumps([viewer("GET", path) for path in [*paths, "/v1/executions"]])
        with pytest.raises(HTTPError, match="409"):
            get(served, ids[0], "/at/1")
        assert viewer("GET", paths[2])["inputs"] == {"who": "[personal]", "big": "[health]", "amount": 40}
        again = client.classification.reclassify("all")
        assert (again.encrypted, again.unchanged) == (0, 3)
        client.erasure.erase(WHO, why="asked")
    eventually(lambda: WHO not in json.dumps([served.request("GET", path) for path in paths]), what="erased")


def test_a_retry_resumes_at_the_failed_item(served: EmbeddedNode, tmp_path: Path) -> None:
    body = step(
        "try", "fails_at_first", file=f"{tmp_path}/{{{{ index }}}}", times="{{ index }}", value="{{ item }}"
    )
    register(
        served,
        "loop",
        step("each", "for_each", items="{{ inputs.all }}", max_concurrency=1),
        body,
        edges="each>try>item",
    )
    failed = run(served, "loop", all=["a", "b"])
    assert failed["status"] == "failed"
    once = (tmp_path / "0").read_bytes()
    with served.client() as client:
        client.classification.put("loop", inputs={"all": "health"})
        assert client.classification.reclassify("loop").encrypted == 1
    served.request("POST", f"/v1/executions/{failed['id']}/retry", {})
    assert get(served, failed["id"])["final_output"]["results"] == ["a", "b"]
    assert (tmp_path / "0").read_bytes() == once


def test_a_retry_continues_a_while_loop_with_its_value(served: EmbeddedNode, tmp_path: Path) -> None:
    name, who = "rounds", "plugh48213@example.org"
    body = step("try", "fails_at_first", file=f"{tmp_path}/try", times=1, value="{{ item.who }}")
    register(
        served,
        name,
        step("first", "expression", expression="inputs.person"),
        step("loop", "while_loop", condition="index < 1"),
        body | {"policy": {"concurrency": {"max": 1, "key": "item.who", "scope": "workflow"}}},
        edges="first>loop loop>try>body",
    )
    failed = run(served, name, person={"who": who})
    with served.client() as client:
        client.classification.put(name, inputs={"person": "health"})
    assert run_cli("privacy", "reclassify", name, node=served).returncode == 0
    assert found_in_files(served.data_dir, who) == []
    served.request("POST", f"/v1/executions/{failed['id']}/retry", {})
    assert get(served, failed["id"])["final_output"]["final_value"] == who


def test_a_loop_value_is_encrypted_when_its_data_class_is_created_after_the_execution(
    served: EmbeddedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    each, body = (
        step("each", "for_each", items="{{ [1] }}"),
        step("pay", "expression", "wages", expression="7"),
    )
    with monkeypatch.context() as older:  # Release 0.23.0 stored versions that name an unknown class.
        older.setattr("node.features.privacy.protection.guard.check_classes_exist", lambda *_: None)
        register(served, "wages", each, body, edges="each>pay>item")
    with served.client() as client:
        client.classification.put("wages", subjects=["inputs.who"])
        path, viewer = f"/v1/executions/{run(served, 'wages', who='eve')['id']}", person(served, "viewer")
        assert viewer("GET", path)["final_output"]["results"] == [7]
        client.erasure.put_class("wages")
        assert client.classification.reclassify("wages").encrypted == 1
        assert viewer("GET", path)["final_output"] == "[wages]"
        assert client.classification.reclassify("wages").unchanged == 1


def test_items_and_their_sub_workflows_get_their_subjects(served: EmbeddedNode) -> None:
    register(served, "letter", ECHO)
    each = step("each", "for_each", items="{{ inputs.people }}")
    send = step("send", "sub_workflow", workflow_id="letter", inputs={"who": "{{ item.mail }}"})
    register(served, "batch", each, send, edges="each>send>item")
    people = [{"mail": "ann@batch.example"}, {"mail": "bob@batch.example"}]
    run(served, "batch", people=people)
    inputs = {"people": {"type": "array", "class": "personal"}}
    register(served, "batch", each | {"subject": "item.mail"}, send, edges="each>send>item", inputs=inputs)
    run(served, "batch", people=[{"mail": "cy@batch.example"}, people[1]])
    with served.client() as client:
        done = client.classification.reclassify("batch")
        assert (done.encrypted, done.unchanged, done.without_subject) == (3, 3, 0)
        old, new = (client.erasure.preview(f"{name}@batch.example").found for name in ("ann", "cy"))
    assert old == new
    assert (old.executions, old.items) == (2, 1)


def test_further_tags_are_applied_and_running_executions_are_skipped(served: EmbeddedNode) -> None:
    register(
        served,
        "more",
        step("go", "wait_signal", name="go"),
        step("both", "expression", expression="[inputs.a, inputs.b]"),
    )
    with served.client() as client:
        client.classification.put("more", inputs={"a": "health"})
        id = run(served, "more", 0, a=1, b=2)["id"]
        assert client.classification.reclassify("more").later == 0
        client.classification.put("more", subjects=["inputs.c"], inputs={"b": "payment"})
        assert client.classification.reclassify("more").later_ids == (id,)
        served.request("POST", f"/v1/executions/{id}/signals/go", {})
        get(served, id)
        assert client.classification.reclassify("more").without_subject_ids == (id,)
    assert get(served, id)["node_results"]["both"] == [1, 2]
    assert (
        person(served, "viewer")("GET", f"/v1/executions/{id}")["node_results"]["both"] == "[health, payment]"
    )


def test_a_subject_is_added_when_all_values_are_already_encrypted(served: EmbeddedNode) -> None:
    register(served, "late", ECHO)
    with served.client() as client:
        client.classification.put("late", inputs={"who": "personal"})
        run(served, "late", who="ann@late.example")
        client.classification.put("late", subjects=["inputs.who"])
        assert [client.classification.reclassify("late").encrypted for _ in range(2)] == [1, 0]
        assert client.erasure.preview("ann@late.example").found.executions == 1


def test_a_large_payload_is_retained_while_another_execution_uses_it(served: EmbeddedNode) -> None:
    big = "plugh41178" * 10_000
    for name in ("one", "other"):
        register(served, name, ECHO)
        id = run(served, name, who=big)["id"]
    with served.client() as client:
        for name in ("one", "other"):
            client.classification.put(name, inputs={"who": "health"})
            assert client.classification.reclassify(name).encrypted == 1
            assert get(served, id)["final_output"] == big
    eventually(lambda: not found_in_files(served.data_dir, big[:100]), what="its file to go")


def test_data_class_retention_counts_from_the_end_of_the_execution(served: EmbeddedNode) -> None:
    register(served, "brief", ECHO)
    id = run(served, "brief", who="ann", more="x")["id"]
    served.request("PUT", "/v1/data/classes/brief", {"keep_s": 1})
    with served.client() as client:
        client.classification.put("brief", inputs={"who": "brief"})
        eventually(lambda: client.classification.reclassify("brief", dry_run=True).past_time, what="its time")
        with pytest.raises(ApiError, match="consent_required"):
            client.classification.reclassify("brief")
        assert get(served, id)["final_output"] == "ann"
        client.classification.reclassify("brief", erase_expired=True)
        eventually(lambda: "erased" in get(served, id)["final_output"], what="its end")
        client.classification.put("brief", inputs={"who": "brief", "more": "health"})
        assert client.classification.reclassify("brief", erase_expired=True).encrypted == 1
    assert get(served, id, "/definition")["inputs"]["more"] == "x"


def test_a_retention_period_erases_existing_data_only_with_consent(served: EmbeddedNode) -> None:
    register(served, "shorter", ECHO)
    with served.client() as client:
        client.erasure.put_class("shorter")
        client.classification.put("shorter", inputs={"who": "shorter"})
        id = run(served, "shorter", who="ann", more="x")["id"]
        client.erasure.put_class("shorter", retention_s=3600)
        eventually(lambda: any(client.erasure.would_expire("shorter", retention_s=1)), what="its time")
        with pytest.raises(ApiError, match="consent_required"):
            client.erasure.put_class("shorter", retention_s=1)
        client.erasure.put_class("shorter", retention_s=1, erase_expired=True)
    eventually(lambda: "erased" in get(served, id)["final_output"], what="its end")


def test_a_concurrent_retry_is_not_lost(served: EmbeddedNode, tmp_path: Path) -> None:
    register(
        served,
        "race",
        step("a", "fails_at_first", file="{{ inputs.file }}", times=1, value="{{ inputs.who }}"),
    )
    ids = [run(served, "race", who="ann", file=str(tmp_path / str(n)))["id"] for n in range(30)]

    def retried(id: str) -> Any:
        with suppress(HTTPError):
            return served.request("POST", f"/v1/executions/{id}/retry", {})

    with served.client() as client, ThreadPoolExecutor(1) as beside:
        client.classification.put("race", inputs={"who": "health"})
        reencrypting = beside.submit(client.classification.reclassify, "race")
        for id in ids:
            eventually(partial(retried, id), what="its retry")
        reencrypting.result()
        assert {get(served, id)["final_output"] for id in ids} == {"ann"}
        client.classification.reclassify("race")
    viewer = person(served, "viewer")
    assert {viewer("GET", f"/v1/executions/{id}")["final_output"] for id in ids} == {"[health]"}


@pytest.mark.slow
def test_reencryption_survives_a_killed_leader_that_recovers_from_a_snapshot(tmp_path: Path) -> None:
    with running_cluster(tmp_path / "c", options=options(tmp_path)) as cluster:
        leader = cluster.leader()
        other = next(each for each in cluster.alive() if each is not leader)
        register(other, "all", ECHO)
        ids = [run(other, "all", who=WHO)["id"] for _ in range(300)] + run_everything(other)
        viewer = person(other, "viewer")
        with other.client() as client, ThreadPoolExecutor(1) as beside:
            client.classification.put("all", subjects=["inputs.who"], inputs={"big": "health"})
            reencrypting = beside.submit(client.classification.reclassify, "all")
            first = f"/v1/executions/{ids[0]}"
            eventually(lambda: viewer("GET", first)["final_output"] != WHO, what="a seal", every_s=0.005)
            leader.kill()
            assert reencrypting.result().failed == 0
            assert run_cli("privacy", "reclassify", "all", node=other).returncode == 7
            assert found_in_files(leader.data_dir, WHO)
            leader.start()
            leader.wait_event("coordinator.history_complete")
            eventually(lambda: not client.erasure.last_scrub().waits_for, what="its scrub")
            assert client.erasure.preview(WHO).found.executions == len(ids)
        assert [each for voter in cluster.alive() for each in found_in_files(voter.data_dir, WHO)] == []
        assert {get(leader, id)["node_results"]["echo"] for id in ids} == {WHO}
