"""Tests `thaiyyal-node init`. tests/process/single_node/test_project_dev.py runs the project that it creates."""

from __future__ import annotations

import json
import re
import stat
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from cli.project.files import read_project
from cli.project.layout import Project, find_project
from node.identity.master_keys import parse_keys
from tests.unit.cli.conftest import Command


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


async def test_init_creates_a_project_with_a_private_key(command: Command, tmp_path: Path) -> None:
    result = await command("init", "shop", "--json")
    project = Project(tmp_path / "shop")
    assert (result.status, json.loads(result.out)["path"]) == (0, str(project.root))
    assert find_project(project.steps) == project
    assert [path.name for path in project.step_modules()] == ["orders.py"]
    assert stat.S_IMODE(project.master_key.stat().st_mode) == 0o600
    assert len(parse_keys(project.master_key.read_text()).ids()) == 1
    assert len((project.root / "README.md").read_text().splitlines()) == 5


async def test_the_workflow_and_the_schedule_have_the_name_of_the_project(command: Command) -> None:
    await command("init", "My Shop")
    files = read_project(Project(Path("My Shop")), {})
    assert (files.problems, list(files.workflows.files)) == ([], ["my-shop-order", "my-shop-fulfilment"])
    assert files.schedules["my-shop-daily-order"].content.definition.body.workflow == "my-shop-order"


async def test_validate_without_a_file_checks_the_project(
    command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert (await command("validate")).status == 2
    await command("init", "shop")
    monkeypatch.chdir("shop/steps")
    result = await command("validate", "--json")
    assert (result.status, [each["file"] for each in json.loads(result.out)]) == (
        0,
        ["../workflows/fulfilment.py", "../workflows/order.json"],
    )
    Path("../workflows/broken.yaml").write_text("nodes: [")
    assert (await command("validate")).status == 1


@pytest.mark.parametrize("folder", [".", "workflows"])
@pytest.mark.parametrize(
    ("name", "id", "blamed"),
    [
        ("order2.json", "shop-order", "order.json"),
        ("other.json", "shop-fulfilment", "fulfilment.py"),
        ("a copy.json", None, "a copy.json"),
        ("b.json.txt", "b", "workflows"),
    ],
)
async def test_validate_refuses_the_workflow_files_that_plan_refuses(
    command: Command, monkeypatch: pytest.MonkeyPatch, folder: str, name: str, id: str | None, blamed: str
) -> None:
    await command("init", "shop")
    definition = {"language": 2, "nodes": [{"id": "a", "type": "number", "data": {"value": 1}}]}
    Path("shop/workflows", name).write_text(json.dumps(definition | ({"workflow_id": id} if id else {})))
    monkeypatch.chdir(Path("shop", folder))
    result = await command("validate", "--json")
    invalid = [Path(each["file"]).name for each in json.loads(result.out) if not each["valid"]]
    assert (result.status, invalid) == (1, [blamed])


@pytest.mark.parametrize(("other", "has_advice"), [("r.py", False), ("settings.conf", True)])
async def test_a_missing_module_in_a_local_folder_is_not_mistaken_for_a_library(
    command: Command, monkeypatch: pytest.MonkeyPatch, other: str, has_advice: bool
) -> None:
    await command("init", "shop")
    monkeypatch.chdir("shop")
    Path("lib").mkdir()
    Path("lib", other).touch()
    Path("steps/rates.py").write_text("from lib.q import RATE")
    [problem] = read_project(Project(Path()), {}).problems
    assert ("requirements.txt" in problem, "lib/q.py" in problem) == (has_advice, not has_advice)


async def test_the_test_command_in_the_readme_passes(command: Command) -> None:
    await command("init", "shop")

    def run_tests() -> subprocess.CompletedProcess[str]:
        [words] = re.findall(r"`thaiyyal-node (.*unittest.*)`", Path("shop/README.md").read_text())
        program = str(Path(sys.executable).with_name("thaiyyal-node"))
        return subprocess.run([program, *words.split()], cwd="shop", capture_output=True, text=True)

    ran = run_tests()
    assert (ran.returncode, "Ran 2 tests" in ran.stderr) == (0, True), ran.stderr


async def test_existing_files_are_not_overwritten_and_git_still_ignores_the_key(command: Command) -> None:
    def git(*arguments: str) -> str:
        return subprocess.run(["git", *arguments], capture_output=True, text=True, check=True).stdout

    git("init")
    for name in ("README.md", ".gitignore"):
        Path(name).write_text("mine\n")
    result = await command("init", ".", "--json")
    assert sorted(json.loads(result.out)["skipped"]) == [".gitignore", "README.md"]
    assert Path("README.md").read_text() == Path(".gitignore").read_text() == "mine\n"
    untracked = git("status", "--porcelain", "--untracked-files=all")
    assert ("thaiyyal.toml" in untracked, ".thaiyyal/" in untracked) == (True, False)


async def test_a_second_init_changes_nothing(command: Command) -> None:
    await command("init", "shop")
    key = Path("shop/.thaiyyal/master.key").read_text()
    Path("shop/steps/orders.py").unlink()
    assert (await command("init", "shop")).status == 2
    assert not Path("shop/steps/orders.py").exists()
    assert Path("shop/.thaiyyal/master.key").read_text() == key


@pytest.mark.parametrize(
    ("folder", "name"), [("My Shop 2", "my-shop-2"), ("a/2027_$x", "x"), ("தையல்", "project")]
)
async def test_any_folder_name_gives_a_valid_project_name(command: Command, folder: str, name: str) -> None:
    assert (await command("init", folder)).status == 0
    assert tomllib.loads(Path(folder, "thaiyyal.toml").read_text())["name"] == name


@pytest.mark.parametrize(("arguments", "status"), [((), 2), (("",), 2), (("file",), 1), (("file/shop",), 1)])
async def test_a_missing_or_unusable_folder_is_an_error(
    command: Command, arguments: tuple[str, ...], status: int
) -> None:
    Path("file").touch()
    assert (await command("init", *arguments)).status == status
    assert [path.name for path in Path().iterdir()] == ["file"]


async def test_the_production_file_is_valid_and_so_are_its_commented_settings(command: Command) -> None:
    assert (await command("init", "--production")).status == 0
    assert [path.name for path in Path().iterdir()] == ["production.toml"]
    text = Path("production.toml").read_text()
    # The real data directory may belong to a node on this machine.
    Path("production.toml").write_text(text.replace("/var/lib/thaiyyal", "data"))
    checked = await command("cluster", "config", "check", "production.toml", "--json")
    assert (checked.status, json.loads(checked.out)["valid"]) == (0, True)
    settings = tomllib.loads(re.sub(r"(?m)^# (\w+ = )", r"\1", text))
    assert {"advertise", "join", "master_key_file"} <= settings.keys()
    assert not settings["allow_localhost"]
