"""Tests the debug adapter when continuing a live step needs a second person's approval."""

from __future__ import annotations

from unittest.mock import AsyncMock, Mock

from cli.debugging.dap.attach_mode import AttachMode
from cli.debugging.dap.editor import DapRequest
from thaiyyal.api.debugging.breakpoints import PausedStep
from thaiyyal.errors import ApprovalRequired


async def test_the_step_stays_stopped_and_the_editor_is_told_its_change_request() -> None:
    editor, client = Mock(), Mock()
    client.breakpoints.resume = AsyncMock(side_effect=ApprovalRequired({"request": "rq-7"}))
    session = AttachMode(editor, Mock())
    session._client, session._workflow_id = client, "order"
    session._sync_threads({PausedStep(execution_id="e", step="charge", path=(), since=""): []})
    editor.reset_mock()

    await session._continue(
        DapRequest(editor, {"command": "continue", "seq": 1, "arguments": {"threadId": 1}})
    )
    [response] = editor.send.call_args.args
    assert not response["success"]
    assert "rq-7" in response["message"]
    assert [call.args[0] for call in editor.event.call_args_list] == ["stopped"]

    session._sync_threads({})
    assert "rq-7" in editor.write_console.call_args.args[0]
