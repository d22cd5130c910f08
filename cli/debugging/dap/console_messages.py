"""Writes messages about a replay to the editor's console."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from cli.debugging.dap.editor import EditorConnection
from cli.debugging.dap.framing import Message
from cli.debugging.dap.replay_launcher import DebuggedReplay, ReplayLauncher
from cli.debugging.dap.variables import preview
from cli.debugging.time_travel.formatting import format_step
from node.features.debugging.replay.verdicts import FieldDifference, ReplayDifference
from node.language.values import from_json

_KINDS: Final = {
    "effect_in_pure_step": "is declared pure but has a side effect",
    "not_repeatable": "returns a different result for the same inputs",
    "asks_otherwise": "would send a different request",
    "asks_anew": "sends a request that has no recorded response",
    "asks_no_more": "would no longer send its request",
    "signal_unread": "would leave a signal unread",
    "other_result": "has a different result",
    "stand_ins_decide": "is inconclusive, because real values are missing",
}
_REQUEST_KINDS: Final = ("asks_otherwise", "asks_anew")


def report_start(editor: EditorConnection, launcher: ReplayLauncher, replay: DebuggedReplay) -> None:
    """Describe the execution that is being debugged, and how it is replayed."""
    bundle, workflow = launcher.bundle, replay.workflow_of(launcher.bundle.id)
    what = f"execution {bundle.id}{f' of {workflow}' if workflow else ''}"
    if bundle.edited:
        editor.write_console(f"edited since it was exported: {', '.join(bundle.edited)}", "important")
    if replay.verdict is None:
        editor.write_console(
            f"{what}: its values are placeholders, so the debugger follows the recording; nothing is replayed"
        )
        if launcher.file is not None or launcher.config.answers:
            editor.write_console("`workflow` and `answers` have no effect on this bundle", "important")
        return
    against = "" if launcher.file is None else f" against {launcher.file[0].name}"
    how = "a network namespace" if launcher.isolation == "namespace" else "an audit hook"
    editor.write_console(
        f"{what} is replayed{against}; nothing is sent ({how} blocks network access from functions)"
    )
    if replay.verdict.is_partial:
        editor.write_console("the execution was unfinished, so it is replayed to the end of the recording")
    if replay.verdict.not_run:
        editor.write_console(
            f"using recorded results, because `load` has no code for these: {', '.join(replay.verdict.not_run)}"
        )
    if bundle.masked:
        editor.write_console(f"masks replace values that you may not see: {', '.join(bundle.masked)}")


def report_verdict(
    editor: EditorConnection, replay: DebuggedReplay, where: Callable[[ReplayDifference], Message]
) -> None:
    """List the replay's differences from the recording, each with its source line."""
    verdict = replay.verdict
    if verdict is None:
        return
    if not verdict.differences:
        editor.write_console("the replay matches the recording")
    for number, each in enumerate(verdict.differences):
        beginning = "the replay differs from the recording at " if number == 0 else "then "
        editor.write_console(f"{beginning}{difference_text(each, replay)}", **where(each))
    if verdict.differences_more:
        editor.write_console(f"and {verdict.differences_more} more differences")


def difference_text(difference: ReplayDifference, replay: DebuggedReplay) -> str:
    """Describe a difference on one line: the step, the kind of difference and the changed fields."""
    step, root = format_step(difference.step, difference.path), replay.reader.bundle.id
    of = "" if difference.execution == root else f" of {difference.workflow_id or 'a child'}"
    details = [*filter(None, [difference.text]), *map(_field_text, difference.fields)]
    details += [f"{difference.fields_more} more"] if difference.fields_more else []
    text = f"{step}{of}, which {_KINDS.get(difference.kind, difference.kind)}"
    text += f": {', '.join(details)}" if details else ""
    ends = (difference.execution, difference.step, difference.path) in replay.navigator.ended_branches
    return text + (
        "; its branch ends there (use `answers` to mock its result)"
        if ends and difference.kind in _REQUEST_KINDS
        else ""
    )


def _field_text(field: FieldDifference) -> str:
    was = "nothing" if field.only == "would_be" else preview(from_json(field.was))
    would_be = "nothing" if field.only == "was" else preview(from_json(field.would_be))
    return f"{field.place} {was} → {would_be}".lstrip()
