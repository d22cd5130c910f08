"""Tests that a node runs the libraries that a project's uv settings select, and never receives their credentials."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.features.project.test_apply import write
from tests.features.project.test_uv_settings import (
    BACKEND,
    LIBRARY,
    PINNED,
    PROJECT,
    indexes,  # noqa: F401 - a fixture
    inline,
    machine_settings,  # noqa: F401 - a fixture
    save,
    uv,
)
from tests.process.cluster.test_project_apply import ok
from tests.process.single_node.test_deploy import notifier, result
from tests.process.single_node.test_project_dev import dev
from tests.support.nodes.embedded_node import embedded_node
from tests.support.servers.package_index import PASSWORD
from tests.waiting import eventually

pytestmark = [pytest.mark.shard("libraries"), pytest.mark.timeout(300)]


def test_deploy_replaces_a_public_library_and_follows_the_lock_file(indexes, tmp_path: Path) -> None:  # noqa: F811
    def deployed(files: dict[str, str], *lock: str) -> str:
        save(indexes, files)
        if lock:
            uv(*lock)
        printed.append(ok(node.cli("deploy", "flows/a.py")))
        return result(node, "a")

    printed: list[str] = []
    write({"flows/a.py": notifier("a", "acme.ORIGIN", "import acme")})
    override = '[tool.uv]\noverride-dependencies = ["acme==9.0"]\n' + PINNED.replace("acme", "bundle")
    script = notifier("a", "acme.ORIGIN", inline(PINNED.replace("URL", "LOGIN")))
    with embedded_node(tmp_path / "data") as node:
        assert deployed({"pyproject.toml": PROJECT}) == "public 9.0"
        assert deployed({"pyproject.toml": PROJECT + PINNED}) == "private 1.0"
        assert deployed({"pyproject.toml": PROJECT.replace("acme", "bundle") + override}) == "public 9.0"
        assert deployed({"pyproject.toml": PROJECT}, "lock", "--upgrade-package", "acme==8.0") == "public 8.0"
        assert deployed({"flows/a.py": script}) == "private 1.0"
        printed.append(ok(node.cli("workflows", "show", "a")))
    stored = [each.read_bytes() for each in (tmp_path / "data").rglob("*") if each.is_file()]
    assert not [each for each in (*stored, *map(str.encode, printed)) if PASSWORD.encode() in each]


def test_apply_and_integrations_add_use_the_projects_index(indexes, tmp_path: Path) -> None:  # noqa: F811
    points = '[project.entry-points."thaiyyal.steps"]\nshop = "shop"\n'
    step = 'import acme\nfrom thaiyyal import step_type\n@step_type("shop.origin")\ndef f():\n    return acme.ORIGIN\n'
    save(indexes, {"pyproject.toml": PROJECT + points + BACKEND + PINNED, "src/shop/__init__.py": step})
    write({"thaiyyal.toml": "", "workflows/a.py": notifier("a", "acme.ORIGIN", "import acme")})
    uv("lock")
    with embedded_node(tmp_path / "data") as node, node.client() as client:
        ok(node.cli("apply"))
        ok(node.cli("integrations", "add", "./"))
        graph = {"nodes": [{"id": "a", "type": "shop.origin", "data": {}}]}
        assert (result(node, "a"), client.run(graph).final_output) == ("private 1.0", "private 1.0")


def test_dev_deploys_a_local_library_whenever_it_is_saved() -> None:
    module = "../acme/src/acme/__init__.py"
    write({"../acme/pyproject.toml": LIBRARY + BACKEND, module: "RATE = 1", "../acme/rates.json": "{}"})
    write({"thaiyyal.toml": "", "requirements.txt": "-e ../acme"})
    write({"workflows/a.py": notifier("a", "acme.RATE", "import acme")})
    with dev(Path.cwd()) as node:
        assert node.result("a") == 1
        write({module: "RATE = 2"})
        eventually(lambda: node.result("a") == 2)
