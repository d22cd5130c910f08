"""Runs the turns of workflow functions, in place of a runner."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from functools import partial
from typing import Any

from node.language.v2.steps.code import NONDETERMINISTIC
from pytest_thaiyyal.mocks import fail
from thaiyyal import StepFailed, workflows
from thaiyyal.contract.emitted_values import EMIT
from thaiyyal.contract.serialization import pack, unpack
from thaiyyal.files import from_json
from thaiyyal.workflows.call_sites import call_sites_of
from thaiyyal.workflows.turns import TurnHandler


def print_log(stream: str, text: str, fields: Mapping[str, Any]) -> None:
    """Print a log line, so that pytest shows it with a failure."""
    print(text, *(f"{name}={value}" for name, value in fields.items()), file=sys.stderr)


class FunctionHost:
    """Holds the suspended functions of a test. If `replays` is set, it loses them before every turn."""

    def __init__(self) -> None:
        self.replays = False
        self._turns = TurnHandler()
        self.emitted: list[tuple[str, Any]] = []
        """The values that functions and steps have emitted, each with its execution ID."""
        self._causes: set[tuple[str, str]] = set()

    def _log(self, execution_id: str, stream: str, text: str, fields: Mapping[str, Any]) -> None:
        if stream != EMIT:
            print_log(stream, text, fields)
        elif (execution_id, fields["cause"]) not in self._causes:
            self._causes.add((execution_id, fields["cause"]))
            self.emitted.append((execution_id, from_json(text)))

    def run_turn(self, name: str, request: Mapping[str, Any]) -> dict[str, Any]:
        """Return the response to a turn. Raises `StepFailed`, or fails the test if a replay differs."""
        declared = workflows.registered()[name]
        if self.replays:
            self.close()
        packed = pack(request)
        try:
            response = self._turns.handle(
                declared, unpack(packed), partial(self._log, request["execution_id"])
            )
            if (
                self.replays and "result" in response
            ):  # No later turn replays the code after the last `await`.
                again = self._turns.handle(declared, unpack(packed), lambda *_: None)
                if repr(again) != repr(response):
                    fail(
                        f"{call_sites_of(declared).location}: the function is not deterministic: it returned "
                        f"{response['result']!r}, but its replay returned {again.get('result')!r}"
                    )
        except StepFailed as error:
            if error.code == NONDETERMINISTIC:
                fail(error.message)
            raise
        return response

    def close(self) -> None:
        """Discard all suspended functions."""
        self._turns.discard_idle(0)
