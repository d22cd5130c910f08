"""What a function of the user's finds as its attempt, in a replay."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from node.features.debugging.replay.requests.services import SECRET_PREFIX
from node.language.messages import Task


class ReplayAttempt:
    """See `Attempt` of node/worker/user_steps.py. What a function tells goes nowhere."""

    cancelled = False
    step = ""
    used_placeholder = False
    """The step that runs has asked for what only a node has, and got a stand-in."""

    def __init__(self, task: Task) -> None:
        self.task = task

    def secret(self, step: str, name: str) -> Any:
        self.used_placeholder = True
        return f"{SECRET_PREFIX}{name}]"

    def ask(self, step: str, what: str, thing: str) -> Any:
        return self.secret(step, f"{what} {thing}")

    async def await_answer(self, step: str, what: str, thing: str) -> Any:
        return self.ask(step, what, thing)

    async def await_secret(self, step: str, name: str) -> Any:
        return self.secret(step, name)

    def hide(self, name: str, value: Any) -> None:
        """It is given nothing."""

    def hide_token(self, token: str) -> None:
        """Nor that."""

    def last_heartbeat(self) -> bytes | None:
        return self.task.heartbeat

    def report_heartbeat(self, details: bytes) -> None:
        """Those of then are in the recording."""

    def report_metered(self, name: str, amount: float) -> None:
        """Nothing is bought."""

    def report_log(self, stream: str, text: str, fields: Mapping[str, Any], step: str = "") -> None:
        """Nobody reads along."""
