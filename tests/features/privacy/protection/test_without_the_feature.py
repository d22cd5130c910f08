"""A node without the privacy feature refuses classified data, and never stores it in plain text."""

import json

import pytest

from node.coordinator.compiler import language_compiler
from node.coordinator.run import commands as c
from node.coordinator.run.apply import apply
from node.coordinator.run.value_protection import UNSUPPORTED
from node.coordinator.state.store.sqlite import StoreDamaged
from node.language.messages import NewDataKey
from node.values.encryption import DecryptionFailed
from node.worker.data_protection.task_transform import TaskTransform
from tests.features.test_extensions import load, without
from tests.property.language import classified_runs
from tests.support.nodes.embedded_node import embedded_node
from tests.support.rigs.classified_data import Person, Refused, flow, node_options, step

pytestmark = pytest.mark.shard("privacy")

ANN = "ann-unprotected@example.org"
ECHO = step("a", "expression", expression="inputs.email")
PLAIN = flow(ECHO, inputs={"email": {"type": "string"}})
CLASSIFIED = flow(ECHO, inputs={"email": {"type": "string", "class": "personal"}})
OTHER_FORMS = [PLAIN | {"subject": "inputs.email"}, PLAIN | {"nodes": [ECHO | {"class": "health"}]}]
FOUR_EYES = """@id("two") @agree("1 of role:operator")
forbid (principal in Role::"author", action == Action::"executions:start", resource)
unless { principal in Role::"admin" };"""


def assert_refused(send, *arguments, **fields):
    with pytest.raises(Refused, match=f"409 conflict: {UNSUPPORTED}"):
        send(*arguments, **fields)


def files_with(text, directory):
    return [file for file in directory.rglob("*") if file.is_file() and text.encode() in file.read_bytes()]


@pytest.mark.parametrize("has_master_key", [True, False])
def test_requests_with_classified_data_are_refused_before_anything_is_stored(has_master_key, tmp_path):
    options = node_options(tmp_path) if has_master_key else ()
    with without("privacy"), embedded_node(tmp_path / "data", *options) as node:
        admin = Person(node)
        plain = admin.run(PLAIN, {"email": "unclassified" * 5000})
        assert plain["status"] == "completed"
        fork = f"/v1/executions/{plain['id']}/fork"
        admin.send("PUT", "/v1/kv/a", {"value": 1})
        for workflow in (CLASSIFIED, *OTHER_FORMS):
            assert_refused(admin.register, "w", workflow)
            for email in (ANN, ANN * 5000):  # A large value becomes a payload before the leader sees it.
                inputs = {"email": email}
                assert_refused(admin.start, workflow, inputs)
                assert_refused(admin.post, "/v1/trials", workflow=workflow, inputs=inputs, to_end=True)
                assert_refused(admin.post, fork, workflow=workflow, inputs=inputs, from_step="a")
        assert_refused(admin.send, "PUT", "/v1/kv/a", {"value": ANN, "class": "personal"})
        admin.send("PUT", "/v1/access/rules", {"text": FOUR_EYES})
        author = admin.with_role("author")
        assert "request" in author.start(PLAIN, {"email": "unclassified"})
        assert_refused(author.start, CLASSIFIED, {"email": ANN})
    assert files_with("unclassified" * 100, tmp_path)
    assert files_with(ANN, tmp_path) == []


def test_data_with_a_classified_workflow_is_not_opened(tmp_path):
    with embedded_node(tmp_path / "data", *node_options(tmp_path)) as node:
        Person(node).register("w", CLASSIFIED)
    [path] = tmp_path.rglob("live.db")
    with without("privacy"), pytest.raises(StoreDamaged, match="'key_rows'"):
        load(path)


def test_a_replica_stops_at_a_key_or_a_classified_version():
    compiled = language_compiler()(json.dumps(CLASSIFIED).encode(), {})
    put = c.PutDefinition(compiled.plan, compiled.payload, compiled.control_bytes)
    start = c.Start(
        "x", compiled.plan, "w", None, None, 5, {}, "t", 0.0, row=NewDataKey(bytes(13), bytes(16))
    )
    for command in (start, c.RegisterWorkflow("w", compiled.plan, "w", "")):
        state = c.CORE.state()
        state.level = c.CORE.level
        with pytest.raises(NotImplementedError, match=UNSUPPORTED):
            apply(state, c.Batch(1.0, 0.5, 0, [put, command]))


def test_a_runner_runs_no_step_of_a_classified_task(monkeypatch):
    monkeypatch.setattr(classified_runs, "TaskClassifier", TaskTransform)
    with pytest.raises(DecryptionFailed):
        classified_runs.Run({"main": CLASSIFIED}, None, {"email": ANN}, "")
