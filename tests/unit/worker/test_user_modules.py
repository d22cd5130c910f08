"""Files in the working directory do not shadow the product, and `--load` still finds them."""

from __future__ import annotations

import importlib
import re
import sys
from pathlib import Path

import pytest

import raft
from node.worker.python_steps.user_modules import import_user_module
from node.worker.python_steps.user_steps import StepTypesInvalid, load_step_types

ROOT = Path(__file__).parents[3]
RECORDS_ITS_IMPORT = "import sys\nsys.imported_in_test.append(__file__)\n"


@pytest.fixture
def imported(tmp_path, monkeypatch):
    """The files that were imported from a new working directory."""
    files, before = [], set(sys.modules)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [path for path in sys.path if path])
    monkeypatch.setattr(sys, "imported_in_test", files, raising=False)
    yield files
    for name in set(sys.modules) - before:
        if name.startswith(("_user_", "shop_", "workflow")):
            del sys.modules[name]


@pytest.mark.parametrize(
    ("module", "file"),
    [
        ("workflow", "workflow.py"),
        ("raft", "raft.py"),
        ("cli", "cli/__init__.py"),
        ("node.steps", "node/steps.py"),
        ("json", "json.py"),
        ("shop_steps", "shop_steps.py"),
    ],
)
def test_the_file_in_the_working_directory_is_loaded_once(imported, tmp_path, module, file):
    (tmp_path / file).parent.mkdir(exist_ok=True)
    (tmp_path / file).write_text(RECORDS_ITS_IMPORT)
    import_user_module(module)
    import_user_module(module)
    assert imported == [str(tmp_path / file)]
    assert sys.modules["raft"] is raft
    assert sys.path.index(str(tmp_path)) == len(sys.path) - 1, "child processes inherit this order"


def test_a_module_of_the_product_is_loaded_despite_a_file_with_the_name_of_its_package(imported, monkeypatch):
    Path("cli.py").write_text(RECORDS_ITS_IMPORT)
    for name in ("cli.common.exits", "cli.common", "cli"):  # A runner has not imported these.
        monkeypatch.delitem(sys.modules, importlib.import_module(name).__name__)
    import_user_module("cli.common.exits")
    assert imported == []


def test_a_product_package_is_not_loaded_in_place_of_a_missing_file(imported):
    with pytest.raises(StepTypesInvalid):
        load_step_types(["raft"])


def test_no_child_process_runs_a_module_with_the_working_directory_on_its_import_path():
    unsafe = re.compile(r'sys\.executable,\s*(?:"-[^PI]",\s*)*"-[mc]"')
    sources = [path for package in ("cli", "node") for path in (ROOT / package).rglob("*.py")]
    assert [path.name for path in sources if unsafe.search(path.read_text())] == []
