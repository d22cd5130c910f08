"""What a person reads of a node that does not get on, and the commands to paste."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any

import pytest

from node.process.advice import NotReadyState, advise, commands_after_join_refusal
from node.process.start_command import StartCommand
from node.sites import MAY_BE_CUT_OFF
from tests.transcripts import transcribed

COMMAND = StartCommand(
    options=(
        ("--data-dir", ("/var/my data",)),
        ("--join", ("a:7411",)),
        ("--token", ("TOKEN",)),
        ("--allow-http", ()),
    )
)


def standing(**changes: Any) -> NotReadyState:
    known: dict[str, Any] = {
        "node_id": "n2",
        "data_dir": Path("/var/my data"),
        "command": COMMAND,
        "reason": "no leader is known here",
        "places": ["a:7411", "b:7411"],
    }
    return NotReadyState(**{**known, **changes})


def test_a_removed_node_ends_and_says_how_its_machine_comes_in_again() -> None:
    advice = advise(standing(removed=True, alone=True, silent={"n1": "a:7411"}, voters=2))
    assert advice.is_final
    assert advice.text == transcribed("n2")
    assert advice.commands == (
        "thaiyyal-node token create",
        "mv '/var/my data' '/var/my data.n2'",
        "thaiyyal-node start --data-dir '/var/my data' --allow-http --join a:7411 --token TOKEN",
    )
    assert str(advice).splitlines()[1:] == [f"    {command}" for command in advice.commands]


def test_a_node_whose_cluster_is_another_one_everywhere_ends() -> None:
    advice = advise(standing(foreign=["10.0.0.1:7411"], alone=True))
    assert advice.is_final
    assert "10.0.0.1:7411" in advice.text
    assert len(advice.commands) == 3
    assert "--join 10.0.0.1:7411 " in advice.commands[-1]


def test_a_removed_node_is_sent_to_a_member_that_answers() -> None:
    """What it knows of earlier may be long gone."""
    advice = advise(standing(removed=True, places=["gone:7411", "b:7411"], refused_at=["b:7411"]))
    assert "--join b:7411 " in advice.commands[-1]


def test_a_node_that_found_its_own_cluster_goes_on_though_another_one_has_an_address_of_earlier() -> None:
    advice = advise(standing(foreign=["10.0.0.1:7411"], silent={"v0": "b:7411", "v1": "c:7411"}, voters=3))
    assert (advice.topic, advice.is_final) == ("voters", False)


@pytest.mark.parametrize("is_spread", [False, True])
def test_with_regions_a_recovery_is_named_with_a_warning_of_a_second_cluster(is_spread: bool) -> None:
    advice = advise(standing(silent={"v0": "b:7411", "v1": "c:7411"}, voters=3, is_spread=is_spread))
    assert (MAY_BE_CUT_OFF in advice.text) == is_spread


def test_a_node_that_finds_nobody_goes_on_and_says_where_it_looks() -> None:
    advice = advise(standing(alone=True, last_error="a:7411: Connection refused"))
    assert not advice.is_final
    assert advice.text == transcribed("a:7411, b:7411", "a:7411", "Connection")
    again = "thaiyyal-node start --data-dir '/var/my data' --allow-http --join HOST:7411"
    assert advice.commands == (again,), "without a token, which a member needs no more"


@pytest.mark.parametrize(("api", "option"), [("", ""), ("127.0.0.1:7420", " --node 127.0.0.1:7420")])
def test_a_command_that_asks_this_node_finds_it(api: str, option: str) -> None:
    assert advise(standing(api=api)).commands == (f"thaiyyal-node members{option}",)


@pytest.mark.parametrize(
    ("silent", "voters", "about"),
    [(1, 2, "voters"), (1, 3, "leader"), (2, 3, "voters"), (2, 5, "leader"), (0, 0, "leader")],
)
def test_missing_voters_are_named_when_they_are_what_is_missing(silent: int, voters: int, about: str) -> None:
    gone = {f"v{number}": f"host{number}:7411" for number in range(silent)}
    advice = advise(standing(silent=gone, voters=voters))
    assert (advice.topic, advice.is_final) == (about, False)
    if about == "voters":
        assert "v0 at host0:7411" in advice.text
        assert advice.commands == ("thaiyyal-node recover --single --data-dir '/var/my data'",)


@pytest.mark.parametrize(
    ("reason", "place", "last"),
    [
        ("token_expired", "", "start --data-dir '/var/my data' --join a:7411 --allow-http --token TOKEN"),
        ("wrong_cluster", "", "start --data-dir '/var/my data' --join a:7411 --allow-http --token TOKEN"),
        ("member_removed", "", "start --data-dir '/var/my data' --join a:7411 --allow-http --token TOKEN"),
        ("not_a_node", "a:7412", "start --data-dir '/var/my data' --token TOKEN --allow-http --join a:7412"),
        ("unreachable", "", "start --data-dir '/var/my data' --token TOKEN --allow-http --join HOST:7411"),
    ],
)
def test_a_refused_join_ends_with_the_line_to_paste(reason: str, place: str, last: str) -> None:
    commands = commands_after_join_refusal(
        reason, place=place, data_dir=Path("/var/my data"), command=COMMAND
    )
    assert commands[-1] == f"thaiyyal-node {last}"
    assert ("mv" in [shlex.split(command)[0] for command in commands]) == (reason == "member_removed")


def test_a_program_that_is_called_by_its_path_stays_so() -> None:
    command = StartCommand("./thaiyyal node.pyz", (("--token-file", ("f",)),))
    assert command.with_options(token="TOKEN") == "'./thaiyyal node.pyz' start --token TOKEN"
    assert command.subcommand("members") == "'./thaiyyal node.pyz' members"
