"""A refused request leaves no classified value in plain text."""

import pytest

from tests.features.privacy.protection.test_without_the_feature import (
    CLASSIFIED,
    FOUR_EYES,
    PLAIN,
    files_with,
)
from tests.support.nodes.embedded_node import embedded_node
from tests.support.rigs.classified_data import Person, Refused, node_options, step
from tests.waiting import eventually

pytestmark = pytest.mark.shard("privacy")

LARGE = 5000  # This many repetitions of a text become a payload.
OTHER_INPUT = PLAIN | {"inputs": PLAIN["inputs"] | {"card": {"class": "payment", "default": ""}}}


def people(node):
    """Return an admin, and an author whose starts and forks become change requests."""
    admin = Person(node)
    admin.send("PUT", "/v1/access/rules", {"text": FOUR_EYES})
    return admin, admin.with_role("author")


@pytest.fixture(scope="module")
def with_key(tmp_path_factory):
    directory = tmp_path_factory.mktemp("with-key")
    with embedded_node(directory / "data", *node_options(directory)) as node:
        yield directory, *people(node)


@pytest.fixture(scope="module")
def without_key(tmp_path_factory):
    directory = tmp_path_factory.mktemp("without-key")
    with embedded_node(directory / "data", "--slots", "1") as node:
        yield directory, *people(node)


def fork(person, origin, **fields):
    return person.post(f"/v1/executions/{origin['id']}/fork", from_step="a", **fields)


@pytest.mark.parametrize("form", ["inputs", "results", "dry-run", "change-request"])
@pytest.mark.parametrize("target", ["inline", "version", "stored-tags", "other-input"])
def test_a_fork_onto_another_classification_stores_nothing(with_key, target, form):
    directory, admin, author = with_key
    id, email = f"{target}-{form}", f"{target}.{form}@example.org"
    admin.register(id, OTHER_INPUT if target == "other-input" else PLAIN)
    origin = admin.run(id, {"email": "unclassified"})
    fields = {"workflow": CLASSIFIED}
    if target == "version":
        fields = {"version": admin.register(id, CLASSIFIED)["version"]}
    elif target == "stored-tags":
        admin.send("PUT", f"/v1/data/marks/{id}", {"inputs": {"email": ["personal"]}})
        fields = {}
    person, value = (author, email) if form == "change-request" else (admin, email * LARGE)
    values = {"results": {"a": value}} if form == "results" else {"inputs": {"email": value}}
    with pytest.raises(Refused, match="409 conflict"):
        fork(person, origin, dry_run=form == "dry-run", **fields, **values)
    assert files_with(email, directory) == []


@pytest.mark.parametrize("workflow", [PLAIN, CLASSIFIED])
def test_a_fork_with_the_same_classification_is_accepted(with_key, workflow):
    directory, admin, author = with_key
    email = f"accepted-{workflow is PLAIN}@example.org"
    origin = admin.run(workflow, {"email": "first"})
    forked = fork(admin, origin, inputs={"email": email * LARGE})
    assert admin.ended(forked)["status"] == "completed"
    assert "request" in fork(author, origin, inputs={"email": email})
    assert bool(files_with(email, directory)) == (workflow is PLAIN)


@pytest.mark.parametrize("form", ["large", "change-request"])
@pytest.mark.parametrize("route", ["start", "test-run", "fork"])
def test_a_node_without_a_master_key_stores_no_classified_input(without_key, route, form):
    directory, admin, author = without_key
    origin = admin.run(PLAIN, {"email": "unclassified" * LARGE})
    assert origin["status"] == "completed"
    email = f"{route}.{form}@example.org"
    person, value = (author, email) if form == "change-request" else (admin, email * LARGE)
    path, fields = {
        "start": ("/v1/executions", {}),
        "test-run": ("/v1/trials", {"to_end": True}),
        "fork": (f"/v1/executions/{origin['id']}/fork", {"from_step": "a"}),
    }[route]
    with pytest.raises(Refused, match="409 master_key_needed"):
        person.post(path, workflow=CLASSIFIED, inputs={"email": value}, **fields)
    assert files_with(email, directory) == []


def test_the_refusal_of_a_decision_masks_classified_approvers(with_key):
    directory, admin, _ = with_key
    email = "approver@example.org"
    approval = step("a", "approval", approvers=["{{ inputs.email }}"])
    path = f"/v1/executions/{admin.start(CLASSIFIED | {'nodes': [approval]}, {'email': email})['id']}"
    eventually(lambda: admin.get(path)["status"] == "waiting", what="the approval")
    with pytest.raises(Refused, match=r"403 not_an_approver: .* \[personal\]$"):
        admin.with_role("operator").post(f"{path}/signals/approval:a", payload={"approved": True})
    assert files_with(email, directory) == []
