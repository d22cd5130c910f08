"""The pytest plugin, whose `workflows` fixture runs workflows in the test's process. Start with fixture.py.

    handlers.py   queries and updates
    requests.py   the signals and cancellations that functions send
    fixture.py    the public API: `Workflows` and `ExecutionHandle`
    world.py      virtual time, timers and task reports around the coordinator's state machine
    catalog.py    finds and compiles workflows
    steps.py      runs tasks, and calls the real steps or their mocks
    functions.py  runs and replays workflow functions
    mocks.py      mocks, and the record of calls
    waits.py      describes the waits of an execution

pytest loads this module in every test run, so it imports the others only when a test uses the fixture.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from pytest_thaiyyal.fixture import Call, ExecutionHandle, HttpResponse, UpdateHandle, Workflows

__all__ = ["Call", "ExecutionHandle", "HttpResponse", "UpdateHandle", "Workflows"]


@contextmanager
def _without_assertion_rewriting() -> Iterator[None]:
    """Suspend pytest's import hook, which would spend seconds on recompiling all packages of the plugin's wheel."""
    hooks = [each for each in sys.meta_path if type(each).__name__ == "AssertionRewritingHook"]
    sys.meta_path[:] = [each for each in sys.meta_path if each not in hooks]
    try:
        yield
    finally:
        sys.meta_path[:0] = hooks


def __getattr__(name: str) -> Any:
    if name in __all__:
        with _without_assertion_rewriting():
            return getattr(import_module("pytest_thaiyyal.fixture"), name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.getgroup("thaiyyal").addoption(
        "--replay-workflows",
        action="store_true",
        help="replay each workflow function at every await, and fail the test if it is not deterministic",
    )


@pytest.fixture
def workflows(request: pytest.FixtureRequest) -> Iterator[Workflows]:
    """Run Thaiyyal workflows in this process, with virtual time and mocks."""
    with _without_assertion_rewriting():
        from pytest_thaiyyal.fixture import Workflows

        fixture = Workflows(request.path.parent, replay=request.config.getoption("replay_workflows"))
    yield fixture
    fixture.close()
