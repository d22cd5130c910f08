"""Tests the relay between an editor and the debugger of a Python function."""

import io

import pytest

from cli.debugging.dap.editor import DapRequest, EditorConnection
from cli.debugging.dap.framing import read_message
from cli.debugging.dap.relay import DebugpyRelay


@pytest.mark.parametrize(
    ("command", "succeeds"),
    [("continue", True), ("next", True), ("stepIn", True), ("stepOut", True), ("evaluate", False)],
)
async def test_a_resume_succeeds_if_the_function_ends_before_debugpy_responds(command, succeeds):
    output = io.BytesIO()
    editor = EditorConnection(output)
    relay = DebugpyRelay(editor)
    await relay.handler(command)(DapRequest(editor, {"command": command, "seq": 1}))
    relay._on_message(None)  # The function's process has closed the connection.
    await relay.close()
    output.seek(0)
    response, event = read_message(output), read_message(output)
    assert (response["command"], response["success"], event["event"]) == (command, succeeds, "terminated")
