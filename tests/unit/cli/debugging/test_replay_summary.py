"""Tests the summary and the options of `replay`."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from typing import Any

import pytest
from click.testing import CliRunner

from cli.command_registry import load_command
from cli.debugging.replay.bundle_sources import ReplayTarget
from cli.debugging.replay.live_output import ReplayJsonWriter
from cli.debugging.replay.options import parse_mock_responses
from cli.debugging.replay.summary import summary_lines
from cli.debugging.replay.tally import ReplayTally, groups_max
from node.features.debugging.replay.change import ReplayChange
from node.features.debugging.replay.runners import limits, pool
from node.features.debugging.replay.runners.messages import ReplayJobResult, ReplayRunnerSetup
from node.features.debugging.replay.verdicts import FieldDifference, ReplayDifference, ReplayVerdict
from node.language import codec
from tests.transcripts import Transcribed, note_command, transcribed


def differs(kind: Any, step: str, place: str = "total", **more: Any) -> ReplayDifference:
    fields = (FieldDifference(place=place, was=12, would_be=9.6),)
    return ReplayDifference(kind=kind, execution="e", workflow_id="order", step=step, fields=fields, **more)


def done(outcome: Any, *differences: ReplayDifference, **more: Any) -> ReplayJobResult:
    known: dict[str, Any] = {"execution": "e", "workflow_id": "order", "version": 4} | more
    return ReplayJobResult(verdict=ReplayVerdict(outcome=outcome, differences=differences, **known))


def tally_of(*all_done: ReplayJobResult) -> ReplayTally:
    tally = ReplayTally()
    for number, each in enumerate(all_done):
        tally.add(f"id{number}", each)
    return tally


def test_the_summary_has_a_line_for_each_outcome_and_step() -> None:
    discount, charge = (
        differs("other_result", "discount"),
        differs("asks_otherwise", "charge", "body.amount", effect="write"),
    )
    tally = tally_of(
        done("not_recorded", why="over recordings_execution_bytes_max"),
        *[done("asks_otherwise", discount, charge)] * 3,
        *[done("other_result", discount)] * 9,
        *[done("same")] * 987,
    )
    lines = list(summary_lines(tally, ["order.json"], "namespace"))
    columns = zip(lines[2:5], ("id4", "id1", "id0"), strict=True)
    assert len({line.index(id) for line, id in columns}) == 1, "The columns are not aligned."
    assert lines == [
        transcribed("1,000", "order v4", "order.json"),
        transcribed("987"),
        transcribed("9", "discount", "total 12 → 9.6", "id4"),
        transcribed("3", "charge (write)", "body.amount 12 → 9.6", "id1"),
        transcribed("1", "recordings_execution_bytes_max", "id0"),
        transcribed(),
    ]


def test_an_unread_signal_is_shown_as_the_reason() -> None:
    unread = ReplayDifference(kind="signal_unread", execution="e", workflow_id="order", step="paid")
    tally = tally_of(done("asks_otherwise", differs("other_result", "discount"), unread))
    assert list(summary_lines(tally, [], None))[1] == transcribed("1", "paid")


def test_json_output_escapes_terminal_control_codes(capsys: pytest.CaptureFixture[str]) -> None:
    ReplayJsonWriter().add(ReplayTarget("e"), done("not_replayed", why="\x9b2J"))
    assert '"why": "\\u009b2J"' in capsys.readouterr().out


def test_the_summary_length_is_bounded_despite_many_steps_or_ids() -> None:
    many = [done("other_result", differs("other_result", f"s{number}")) for number in range(500)]
    gone = [
        done("not_recorded", why=f"execution {number:026x} ends with event {number}") for number in range(500)
    ]
    groups = tally_of(*many, *gone).groups()
    assert [each.count for each in groups] == [*[1] * groups_max, 500 - groups_max, 500]


def test_terminal_control_codes_in_a_recording_are_escaped() -> None:
    evil = "\x1b[2J\n"
    first = differs("other_result", evil, evil, text=evil)
    tally = tally_of(
        done("other_result", first, first, workflow_id=evil, renamed={evil: evil}, not_run=(evil,))
    )
    lines = list(summary_lines(tally, [evil], None))
    assert (len(lines), all(map(str.isprintable, lines))) == (8, True)


@pytest.mark.parametrize(
    ("outcomes", "passes"),
    [
        (["same"], True),
        (["same", "not_recorded"], True),
        (["not_recorded"], False),
        ([], False),
        (["same", "not_replayed"], False),
        (["same", "stand_ins_decide"], False),
        (["same", "not_repeatable"], False),
    ],
)
def test_a_replay_passes_only_if_something_was_compared_and_nothing_differs(
    outcomes: list[str], passes: bool
) -> None:
    assert tally_of(*map(done, outcomes)).is_all_same == passes


def test_a_mock_result_applies_to_every_iteration_unless_it_names_one() -> None:
    answers = parse_mock_responses({"risk": {"score": 1}, "risk[2][0]": None})
    assert [(each.step, each.path, codec.decode(each.value)) for each in answers] == [
        ("risk", (2, 0), None),
        ("risk", None, {"score": 1.0}),
    ]


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        ([], transcribed()),
        (["0001", "--last", "5"], transcribed("--last")),
        (["0001", "--workflow", "order"], transcribed("--workflow")),
        (["order.json"], transcribed("--with order.json")),
        (["--tag", "blue"], transcribed()),
        (["--last", "1", "--mock", "risk"], transcribed()),
        (["tests/*.tnx"], transcribed("tests/*.tnx")),
    ],
)
def test_invalid_options_are_rejected(arguments: list[str], said: Transcribed) -> None:
    command = load_command("debug replay")
    assert command is not None
    with socket.socket() as nobody:
        nobody.bind(("127.0.0.1", 0))
        result = CliRunner().invoke(
            command, [*arguments, "--node", f"127.0.0.1:{nobody.getsockname()[1]}"], prog_name="replay"
        )
    note_command(["debug"], result.output)
    assert (result.exit_code, result.output) == (2, said), result.output


class _Runner:
    """A fake replay process. The first bundle is slow, so the others run up to the prefetch limit."""

    isolation, is_alive = "namespace", True

    async def replay(self, bundle: bytes, *_: Any, **__: Any) -> ReplayJobResult:
        for _turn in range(20 * limits.ahead_max if bundle == b"0" else 2):
            await asyncio.sleep(0)
        return done("same")

    async def close(self) -> None: ...

    def kill(self) -> None: ...


@pytest.mark.parametrize(("count", "processes"), [(1, 1), (2, 2), (1000, 4)])
def test_the_process_pool_fits_the_work_reports_in_order_and_limits_prefetch(
    count: int, processes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    started: list[_Runner] = []
    reported: list[int] = []

    async def start(*_: Any, **__: Any) -> _Runner:
        started.append(_Runner())
        return started[-1]

    async def bundles() -> AsyncIterator[tuple[int, bytes]]:
        for number in range(count):
            assert number - len(reported) <= limits.ahead_max
            yield number, b"%d" % number
        raise ConnectionError("the node is gone")

    monkeypatch.setattr(pool.ReplayRunner, "start", start)
    work = pool.ReplayRunnerPool[int](ReplayRunnerSetup(), size_max=4).replay_all(
        bundles(), pool.ReplayParameters(ReplayChange()), lambda key, _: reported.append(key)
    )
    with pytest.raises(ConnectionError):
        asyncio.run(work)
    assert (reported, len(started)) == (list(range(count)), processes)
