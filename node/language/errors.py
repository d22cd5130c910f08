"""The exceptions of the workflow language.

WorkflowError
  LoadError       a payload cannot be loaded (definition.py)
  StepFailed      a step failed, with the original Go engine's message
    EngineCrash   the original engine would have crashed; no fallback may hide it
  EvalError       an expression cannot be evaluated; callers usually have a fallback
  CodecError      a value cannot be encoded or decoded (codec.py)
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any


class WorkflowError(Exception):
    """Base of this package's errors."""


class StepFailed(WorkflowError):
    """A step failed. `text` is the message without the `error executing node <id>: ` prefix.

    `retry_after_s` is the retry delay that the rejecting service requested. `in_doubt` says whether a write may have
    taken effect. If it is None, the error code decides. `response` holds the `status`, `headers` and `body` of an HTTP
    error, which become fields of the error value.
    """

    def __init__(
        self,
        text: str,
        *,
        code: str = "step_failed",
        retryable: bool = True,
        type: str = "",
        retry_after_s: int = 0,
        in_doubt: bool | None = None,
        response: Mapping[str, Any] | None = None,
    ) -> None:
        super().__init__(text)
        self.text = text
        self.code = code
        self.retryable = retryable
        self.type = type
        self.retry_after_s = retry_after_s
        self.in_doubt = in_doubt
        self.response = response


class EngineCrash(StepFailed):
    """An error that would have crashed the original Go engine, such as a panic or infinite recursion.

    Evaluators and step functions never catch it, because it must not become `false` or a skipped item.
    """

    def __init__(self, text: str) -> None:
        super().__init__(text, code="engine_crash", retryable=False)


class EvalError(WorkflowError):
    """An expression cannot be evaluated. Messages that users can see match the original Go engine's."""


class LimitExceeded(StepFailed):
    """An expression is too long, is nested too deeply, or takes too many steps. No fallback may hide this."""

    def __init__(self, text: str) -> None:
        super().__init__(text, code="expression_limit", retryable=False)
