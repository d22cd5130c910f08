"""Programs that were written for the `thaiyyal` package of release 2eb299d keep working."""

from __future__ import annotations

import ast
import dataclasses
import inspect
import re
import subprocess
import sys
from collections.abc import Iterator
from importlib import import_module
from typing import Any
from unittest.mock import AsyncMock, create_autospec

import pytest

from benchmarks.history import ROOT, source_of
from tests.blocking_client import blocking_name
from thaiyyal import Client, SyncClient
from thaiyyal._aliases import ARGUMENTS, FIELDS, MEMBERS
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal.client import ApiError, RetrySettings

RELEASE = "2eb299d"
# Programs may also import the names that these modules import from the rest of `thaiyyal`.
REEXPORTING = {"thaiyyal"} | {
    f"thaiyyal.{name}" for name in ("client", "errors", "answers", "step_types", "values", "files", "testing")
}
ATTRIBUTES = {
    "values": "kv",
    "decisions": "approvals",
    "marks": "classification",
    "people": "subject_requests",
    "trials": "test_runs",
    "optimizing": "optimizer",
}
# These released methods already required a keyword, which they passed to the async method through `**`.
REQUIRED_KEYWORDS = {"SyncAccess.grant": ["reason"], "SyncAnalytics.put_slo": ["share"]}
# These option types only describe keyword arguments, whose old names the method accepts.
OPTION_TYPES = {"TemplateUseOptions": ARGUMENTS["TemplateCalls"]["use"]}

Modules = dict[str, ast.Module]
Function = ast.FunctionDef | ast.AsyncFunctionDef


@pytest.fixture(scope="module")
def released() -> Modules:
    """Return the syntax tree of each released module, by import path."""
    root = source_of(RELEASE)
    modules = {}
    for file in sorted((root / "thaiyyal").rglob("*.py")):
        parts = file.relative_to(root).with_suffix("").parts
        if "host" not in parts:
            modules[".".join(parts).removesuffix(".__init__")] = ast.parse(file.read_bytes())
    assert modules.keys() > REEXPORTING
    return modules


def is_own_module(path: str | None) -> bool:
    return (path or "").partition(".")[0] == "thaiyyal"


def exported_names(tree: ast.Module) -> list[str]:
    """Return a module's `__all__`."""
    for node in tree.body:
        if isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == "__all__":
            return list(ast.literal_eval(node.value))
    return []


def public_names(path: str, tree: ast.Module) -> set[str]:
    names = set(exported_names(tree))
    for node in tree.body:
        if isinstance(node, Function | ast.ClassDef):
            names.add(node.name)
        elif isinstance(node, ast.AnnAssign):
            names.add(ast.unparse(node.target))
        elif isinstance(node, ast.Assign):
            names.update(n.id for target in node.targets for n in ast.walk(target) if isinstance(n, ast.Name))
        elif isinstance(node, ast.ImportFrom) and path in REEXPORTING and is_own_module(node.module):
            names.update(alias.asname or alias.name for alias in node.names)
    return {name for name in names if not name.startswith("_")}


def old_arguments(function: Any) -> dict[str, str]:
    """Return the entry of `ARGUMENTS` for a method of an async or blocking class."""
    owner, _, method = function.__qualname__.rpartition(".")
    owner = next((name for name in ARGUMENTS if owner in (name, blocking_name(name))), "")
    return ARGUMENTS.get(owner, {}).get(method, {})


def accepts_released_calls(function: Any, released: Function) -> bool:
    """Return whether every released parameter is accepted by name and position, and no other is required."""
    function = getattr(function, "__func__", function)
    if inspect.isdatadescriptor(function):
        return bool(released.decorator_list)
    current = inspect.signature(function).parameters
    args = released.args
    renamed = old_arguments(function)
    positional = [renamed.get(each.arg, each.arg) for each in args.posonlyargs + args.args]
    keywords = {each.arg: default for each, default in zip(args.kwonlyargs, args.kw_defaults, strict=True)}
    required = positional[: len(positional) - len(args.defaults)]
    required += [renamed.get(name, name) for name, default in keywords.items() if default is None]
    required += REQUIRED_KEYWORDS.get(function.__qualname__, [])
    named = [p for p in current.values() if p.kind not in (p.VAR_POSITIONAL, p.VAR_KEYWORD)]
    return (
        [p.name for p in named if p.kind != p.KEYWORD_ONLY][: len(positional)] == positional
        and keywords.keys() <= current.keys()
        and all(p.name in required for p in named if p.default is p.empty)
        and len(current) - len(named) >= bool(args.vararg) + bool(args.kwarg)
    )


def incompatible_members(owner: Any, body: list[ast.stmt], path: str) -> Iterator[str]:
    """Yield the public functions, methods and fields in `body` that `owner` lacks or has changed."""
    # The implementation of an overloaded function comes last, and replaces the overloads.
    definitions = {node.name: node for node in body if isinstance(node, Function | ast.ClassDef)}
    for name, node in definitions.items():
        if name.startswith("_") and not name.endswith("__"):
            continue
        if not hasattr(owner, name):
            yield f"{path}.{name}"
        elif isinstance(node, ast.ClassDef):
            yield from incompatible_members(getattr(owner, name), node.body, f"{path}.{name}")
        elif not accepts_released_calls(getattr(owner, name), node):
            yield f"{path}.{name}({ast.unparse(node.args)})"
    if inspect.isclass(owner):
        current = set(dir(owner)).union(*map(inspect.get_annotations, owner.__mro__))
        current |= OPTION_TYPES.get(owner.__name__, {}).keys()
        fields = [ast.unparse(node.target) for node in body if isinstance(node, ast.AnnAssign)]
        yield from (f"{path}.{name}" for name in fields if not name.startswith("_") and name not in current)


def test_released_names_can_be_imported(released: Modules) -> None:
    missing = [
        f"{path}.{name}"
        for path, tree in released.items()
        for name in sorted(public_names(path, tree))
        if not hasattr(import_module(path), name)
    ]
    assert missing == ["thaiyyal.contract.calling.Make"]  # an internal type, which no manual has shown


def test_star_imports_provide_the_released_names(released: Modules) -> None:
    for path, tree in released.items():
        if names := exported_names(tree):
            assert set(names) - set(import_module(path).__all__) == set(), path


def test_released_methods_and_parameters_are_unchanged(released: Modules) -> None:
    changed = [
        member
        for path, tree in released.items()
        for member in incompatible_members(import_module(path), tree.body, path)
    ]
    assert changed == []


def test_packages_import_only_released_names(released: Modules) -> None:
    available = {(path, name) for path, tree in released.items() for name in public_names(path, tree)}
    imported = {
        (node.module, alias.name)
        for file in ROOT.glob("packages/*/thaiyyal_*/**/*.py")
        for node in ast.walk(ast.parse(file.read_bytes()))
        if isinstance(node, ast.ImportFrom) and is_own_module(node.module)
        for alias in node.names
    }
    assert imported
    assert imported - available == set()


@pytest.mark.parametrize(("old", "new"), ATTRIBUTES.items())
async def test_old_attribute_is_an_assignable_alias(old: str, new: str) -> None:
    async with Client(token="unused") as client:
        with SyncClient(token="unused") as blocking:
            for each in (client, blocking):
                assert getattr(each, old) is getattr(each, new)
                setattr(each, old, mock := object())
                assert getattr(each, old) is mock


async def test_old_methods_and_arguments_send_the_same_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ClusterConnection, "call", call := AsyncMock(return_value={"registered": {}}))
    async with Client(token="unused") as client:
        await client.compliance.submit_review(confirm=["a"], revoke=["b"])
        await client.templates.use("leave", parameters={"days": 3}, stage=True)
        await client.compliance.answer_review(keep=["a"], take_away=["b"])
        await client.templates.use("leave", answers={"days": 3}, hold=True)
    with SyncClient(token="unused", when_held=None) as blocking:
        blocking.compliance.answer_review(keep=["a"], take_away=["b"])
        blocking.templates.use("leave", answers={"days": 3}, hold=True)
    assert call.await_args_list == call.await_args_list[:2] * 3
    assert call.await_args_list[0].kwargs["body"] == {"keep": ["a"], "take_away": ["b"]}
    assert call.await_args_list[1].kwargs["body"] == {"id": None, "answers": {"days": 3}, "hold": True}


async def test_a_mock_of_the_client_accepts_old_arguments() -> None:
    await create_autospec(Client, instance=True).register_workflow({}, hold=True)


def test_settings_and_errors_have_their_old_attributes() -> None:
    settings = dataclasses.replace(RetrySettings(rest_s=1.0), answer_timeout_s=2.0)
    assert settings == RetrySettings(cooldown_s=1.0, response_timeout_s=2.0)
    assert (settings.rest_s, settings.answer_timeout_s) == (1.0, 2.0)
    assert ApiError(503, {}).elsewhere == ()


def test_each_renamed_field_has_both_names() -> None:
    files = [ROOT / "thaiyyal/models.py", *ROOT.glob("thaiyyal/api/**/*.py")]
    modules = [import_module(".".join(file.relative_to(ROOT).with_suffix("").parts)) for file in files]
    for name, renamed in FIELDS.items():
        [kind] = {vars(module)[name] for module in modules if name in vars(module)}
        result = kind(**{field.name: field.name for field in dataclasses.fields(kind)})
        assert {getattr(result, new): new for new in renamed.values()} == renamed
        assert renamed.keys() <= dataclasses.asdict(result).keys()


def test_the_manual_lists_every_old_name() -> None:
    page = (ROOT / "docs/reference/old-names.md").read_text()
    tables = [
        *MEMBERS.values(),
        *FIELDS.values(),
        *(each for kind in ARGUMENTS.values() for each in kind.values()),
    ]
    for table in tables:
        for old, new in table.items():
            assert re.search(rf"[.`]{old}` \| \S*[.`]{new}` \|", page), old


def test_old_paths_are_imported_on_first_use() -> None:
    program = """
import sys, thaiyyal
assert "aiohttp" not in sys.modules
import thaiyyal.client
assert "thaiyyal.api.dead_letters" not in sys.modules
assert thaiyyal.letters.LetterCalls is thaiyyal.client.DeadLetterCalls
"""
    subprocess.run([sys.executable, "-c", program], cwd=ROOT, check=True)
