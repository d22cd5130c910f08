"""Runs the CLI in this process for asynchronous tests."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import NamedTuple

import pytest

from cli.main import main
from tests.transcripts import note_command


class Result(NamedTuple):
    status: int
    out: str
    err: str


Command = Callable[..., Awaitable[Result]]


@pytest.fixture
def command(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Command:
    """Return a function that runs `thaiyyal-node ARGUMENTS` in a thread and captures its status and output."""
    monkeypatch.delenv("THAIYYAL_NODE", raising=False)
    monkeypatch.setenv("COLUMNS", "200")

    def run(arguments: tuple[str, ...]) -> int:
        with pytest.raises(SystemExit) as ended:
            main(arguments)
        assert isinstance(ended.value.code, int)
        return ended.value.code

    async def in_thread(*arguments: str) -> Result:
        status = await asyncio.to_thread(run, arguments)
        out, err = capsys.readouterr()
        assert "Traceback" not in err
        note_command(arguments, out, err)
        return Result(status, out, err)

    return in_thread
