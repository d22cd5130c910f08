"""Tests the routes that install bundled integrations and the code of templates. No public index is contacted."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

import pytest

from cli.templates.catalogue_folders import files_to_send, write_catalogue_index
from node.features.integrations.sources import bundled
from tests.features.templates.example_templates import chain, put
from tests.packages.wheel_folders import offline_index, wheels_of
from tests.support.nodes.node_process import NodeProcess, node
from tests.support.samples.wheels import make_wheel
from thaiyyal import ApiError, SyncClient

OK = 0
HELLO = "from thaiyyal import step_type\nstep_type('acme.hello', effect='pure')(lambda: 'hello')\n"


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """A node whose package index has only the dependencies of the jq integration."""
    with (
        offline_index(wheels_of("jq", tmp_path_factory.mktemp("index"))),
        node(tmp_path_factory.mktemp("data"), "--slots", "1") as process,
    ):
        yield process


@pytest.fixture
def client(running: NodeProcess) -> Iterator[SyncClient]:
    with SyncClient(running.address) as found:
        yield found


def post(running: NodeProcess, path: str, body: Any = None) -> tuple[int, Any]:
    """Call an install route, and return `OK` or the status of the error, with the JSON response."""
    try:
        return OK, running.request("POST", f"/v1/{path}/install", body, timeout_s=120)
    except HTTPError as error:
        return error.code, json.load(error)


def test_a_bundled_integration_is_listed_and_installed_with_its_dependencies(
    running: NodeProcess, client: SyncClient
) -> None:
    listed = running.request("GET", "/v1/integrations")["integrations"]
    assert [each["name"] for each in listed] == list(bundled.integrations())
    assert next(each for each in listed if each["name"] == "mail")["connections"]

    status, package = post(running, "integrations/jq")
    assert (status, {each["name"] for each in package["wheels"]}) == (OK, {"thaiyyal-jq", "jq"})
    assert post(running, "integrations/jq")[0] == OK
    assert [each.pin for each in client.packages.list() if "jq" in each.name] == [package["pin"]]


def test_a_failed_installation_adds_nothing(running: NodeProcess, client: SyncClient) -> None:
    status, problem = post(running, "integrations/redis")
    assert (status, problem["code"]) == (422, "package_invalid")
    assert "--find-links" not in problem["what_to_do"]
    assert post(running, "integrations/thaiyyal-jq")[0] == 404
    assert "thaiyyal-redis" not in [each.name for each in client.packages.list()]


def test_the_python_steps_of_a_template_are_installed_as_reviewed(
    running: NodeProcess, client: SyncClient
) -> None:
    path, reviewed = "templates/built-in/digest", {"hash": client.templates.get("digest")["hash"]}
    with pytest.raises(ApiError):
        client.templates.use("digest")
    assert post(running, path, {"hash": "0" * 64})[0] == 409
    assert [post(running, path, reviewed)[0] for _ in range(2)] == [OK, OK]
    assert [each.name for each in client.packages.list()].count("template-built-in-digest") == 1
    assert client.templates.get("digest")["ready"]
    assert client.templates.test("digest")["passed"]
    client.templates.use("digest")
    assert client.run(workflow_id="digest", inputs={"text": "Rain falls. Rice grows."}).status == "completed"


def test_a_catalogue_provides_only_the_third_party_packages_that_its_template_needs(
    running: NodeProcess, client: SyncClient, tmp_path: Path
) -> None:
    steps = [{"id": "hello", "type": "acme.hello"}, {"id": "post", "type": "slack.post"}]
    put(tmp_path, "hello", {"workflow.json": chain(*steps), "template.json": {"title": "Hello"}})
    make_wheel(tmp_path / "packages", "acme", HELLO, requires=["lib"])
    make_wheel(tmp_path / "packages", "lib", has_steps=False)
    make_wheel(tmp_path / "packages", "other")
    make_wheel(tmp_path / "packages", "thaiyyal-slack")
    write_catalogue_index(tmp_path, private_key=None)
    client.catalogues.add("team", "team", files=files_to_send(tmp_path))
    reviewed = {"hash": client.templates.get("team/hello")["hash"]}
    for package, status in {None: 404, "other": 404, "thaiyyal-slack": 404, "acme": OK}.items():
        assert post(running, "templates/team/hello", reviewed | {"package": package})[0] == status
    assert {each["name"] for each in client.packages.get("acme").wheels or ()} == {"acme", "lib"}
