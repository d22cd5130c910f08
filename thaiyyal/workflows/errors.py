"""The exceptions that a workflow function can see."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from thaiyyal.step_types import StepFailed, StepTypeError


class CallFailed(StepFailed):
    """Raised by a call whose step has failed, after the retries that its policy allows.

    `code` is the step's error code, such as `timeout` or `outcome_unknown`, and `type` is the class name of its
    exception. `status`, `headers` and `body` are None unless an HTTP request got an error response.
    """

    def __init__(self, error: Mapping[str, Any], location: str = "", event: int = 0) -> None:
        super().__init__(error["message"], code=error["code"], retryable=False)
        self.step: str = error["step"]
        self.type: str = error.get("type", "")
        self.status: int | None = error.get("status")
        self.headers: dict[str, str] | None = error.get("headers")
        self.body: Any = error.get("body")
        self.location = location
        self.event = event
        """The position of the failure in the history. A retry of the execution continues from there."""


class Rejected(StepFailed):
    """Raised by a handler to refuse its update, signal or query. The caller gets `message` and `code`."""

    def __init__(self, message: str, *, code: str = "rejected") -> None:
        super().__init__(message, code=code, retryable=False)


class MissingAwait(StepFailed):
    """The failure of a function that has not awaited its call of `name` at `location`."""

    def __init__(self, name: str, location: str = "") -> None:
        text = f"{name}() does nothing unless it is awaited; put `await` before it"
        super().__init__(text, code="function_failed", retryable=False)
        self.location = location


class NondeterminismError(RuntimeError):
    """Raised if a workflow function uses something that would differ in a replay, such as the clock or the network."""


class WorkflowInvalid(StepTypeError):
    """Raised if a workflow function cannot be deployed. `file` and `line` locate the cause."""

    def __init__(self, text: str, file: str, line: int) -> None:
        super().__init__(f"{file}:{line}: {text}")
        self.text, self.file, self.line = text, file, line
