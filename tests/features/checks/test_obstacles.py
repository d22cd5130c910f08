"""What is said of clusters that are too many, or too odd, to be started for it. Nothing is sent anywhere."""

from __future__ import annotations

from typing import Any

import pytest

from node.features.workflows.validation.obstacles import ObstacleChecker
from node.features.workflows.validation.queries import CandidateWorker, ClusterReadiness
from node.language.loading.loader import load
from node.language.plan import compile_plan
from node.worker.capabilities import HttpClientCapabilities, WorkerCapabilities
from tests.described_packages import acme, querying
from tests.features.checks.test_feature_level import TITLED
from tests.features.trials.drawings import drawing
from tests.transcripts import Transcribed, transcribed

HERE = "http://127.0.0.1:1/"
NEAR = ("allow_http", "allow_localhost")


def said(
    flow: Any, *means: WorkerCapabilities, names_nodes: bool = True, **more: Any
) -> list[tuple[str, str, str]]:
    """(code, place, text and advice), with a node n0, n1 … for each of `means`; n0 leads."""
    takers = [CandidateWorker(f"n{at}", None, {}, at) for at in range(len(means))]
    usual = {"takers": takers, "means": list(means), "leader": takers[0], "level": 6, "levels": {"n0": 6}}
    calm = {"paused_queues": [], "secrets": {}, "encrypted_by": [], "is_full": False}
    found = ObstacleChecker(
        compile_plan(load(flow, packages={"acme==1": acme("1")})),
        ClusterReadiness(**usual | calm | more),
        names_nodes=names_nodes,
    ).obstacles
    return [(each.code, each.path, f"{each.message}. {each.advice}") for each in found]


def test_a_level_that_all_speak_is_waited_for() -> None:
    [(code, _, text)] = said(TITLED, WorkerCapabilities(), level=5)
    assert (code, text) == ("feature_level", transcribed())


def test_a_python_step_behind_walls_needs_one_node_that_has_them() -> None:
    flow = drawing({"a": ("own", {})}, level=1)
    bare = WorkerCapabilities(step_types={"own": "read"}, why_no_sandbox="bwrap is not installed")
    [(code, place, text)] = said(flow, bare, has_walls=True)
    assert (code, place) == ("no_walls", "nodes[0].type")
    assert text == transcribed("n0", "bwrap")
    assert said(flow, bare) == said(drawing({"a": "1"}), bare, has_walls=True) == []
    assert (
        said(
            flow,
            WorkerCapabilities(),
            WorkerCapabilities(step_types={"own": "read"}, has_sandbox=True),
            has_walls=True,
        )
        == []
    )


def test_the_default_queue_is_spoken_of_once_and_at_no_step() -> None:
    flow = drawing({"a": "1", "b": "2", "c": "3"}, "a>b a>c")
    assert said(flow, WorkerCapabilities(), takers=[], paused_queues=["default"]) == [
        ("queue_paused", "", transcribed('default')),
        ("no_worker", "", transcribed('default')),
    ]  # fmt: skip


@pytest.mark.parametrize(("effect", "codes"), [("pure", ["module_missing"]), ("read", [])])
def test_at_level_1_the_leader_needs_the_module_of_a_pure_step_only(effect: str, codes: list[str]) -> None:
    flow, worker = drawing({"a": ("own", {})}, level=1), CandidateWorker("n1", None, {}, 1)
    found = said(flow, WorkerCapabilities(), WorkerCapabilities(step_types={"own": effect}), takers=[worker])
    assert [code for code, _, text in found if "n0" in text] == codes


@pytest.mark.parametrize(
    ("names_nodes", "where"), [(True, "nodes n1, n2, n3 and 2 more"), (False, "5 nodes")]
)
def test_many_nodes_that_lack_the_same_are_one_obstacle(names_nodes: bool, where: str) -> None:
    flow = drawing({"a": ("parse", {"input_type": "EXCEL"})})
    [(code, place, text)] = said(
        flow, WorkerCapabilities(extras=("excel",)), *[WorkerCapabilities()] * 5, names_nodes=names_nodes
    )
    assert (code, place) == ("extra_missing", "nodes[0].data.input_type")
    assert text == transcribed(where, "6")


@pytest.mark.parametrize(
    ("url", "domains", "advice"),
    [
        (HERE, ("shop.invalid",), transcribed("allowed_domains")),
        ("ftp://127.0.0.1/", (), transcribed("https://example.com/path")),
    ],
)  # fmt: skip
def test_a_refused_address_says_what_would_let_it_through(
    url: str, domains: Any, advice: Transcribed
) -> None:
    flow = drawing({"a": ("http", {"url": url})})
    [(code, _, text)] = said(flow, WorkerCapabilities(allowed=NEAR, allowed_domains=domains))
    assert (code, text) == ("url_refused", advice)


def test_a_client_is_unknown_or_has_a_secret_that_a_node_cannot_open() -> None:
    flow = drawing({"a": ("http", {"client": "shop", "url": "/"})})
    clients = {"shop": HttpClientCapabilities(HERE, ("KEY",))}
    means = [WorkerCapabilities(allowed=NEAR, clients=clients, masters=(key,)) for key in ("old", "new")]
    found = said(flow, *means, WorkerCapabilities(allowed=NEAR), secrets={"KEY": "new"})
    assert [(code, place) for code, place, _ in found] == [
        ("key_missing", "nodes[0].data.client"),
        ("http_client_unknown", "nodes[0].data.client"),
    ]
    assert found[0][2] == transcribed("KEY", "n0")
    assert found[1][2] == transcribed()


def test_a_step_of_a_package_needs_its_connection_and_one_node_that_has_the_package() -> None:
    def texts(**more: Any) -> str:
        usual: dict[str, Any] = {"level": 11, "connections": {"shop": "acme"}}
        return " ".join(text for _, _, text in said(querying(), WorkerCapabilities(), **usual | more))

    lacking = CandidateWorker("n1", None, {}, 0, lacks={"acme==1": "no build"})
    assert texts(takers=[lacking, CandidateWorker("n2", None, {}, 0)]) == ""
    assert texts(takers=[lacking]) == transcribed("n1", "build")
    assert texts(connections={}) == transcribed("shop --type acme")
    assert texts(connections={"shop": "http"}) == transcribed("http", "acme")
    assert texts(level=10) == transcribed("11")


def test_a_connection_of_type_http_is_a_client() -> None:
    flow, means = (
        drawing({"a": ("http", {"url": "/", "client": "crm"})}),
        WorkerCapabilities(allowed=("allow_http",)),
    )
    assert not said(flow, means, connections={"crm": "http"})
    assert said(flow, means, connections={"crm": "acme"})
