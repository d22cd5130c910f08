"""Tests for the advice and commands that a node prints when it cannot become ready."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any

import pytest

from node.identity.sites import MAY_BE_CUT_OFF
from node.process.advice import NotReadyState, advise, commands_after_join_refusal
from node.process.start_command import StartCommand
from tests.transcripts import transcribed

COMMAND = StartCommand(
    options=(
        ("--data-dir", ("/var/my data",)),
        ("--join", ("a:7411",)),
        ("--token", ("TOKEN",)),
        ("--allow-http", ()),
    )
)


def node_status(**changes: Any) -> NotReadyState:
    known: dict[str, Any] = {
        "node_id": "n2",
        "data_dir": Path("/var/my data"),
        "command": COMMAND,
        "reason": "no leader is known here",
        "places": ["a:7411", "b:7411"],
    }
    return NotReadyState(**{**known, **changes})


def test_a_removed_node_exits_and_explains_how_to_rejoin() -> None:
    advice = advise(node_status(removed=True, alone=True, silent={"n1": "a:7411"}, voters=2))
    assert advice.is_final
    assert advice.text == transcribed("n2")
    assert advice.commands == (
        "thaiyyal-node cluster tokens create",
        "mv '/var/my data' '/var/my data.n2'",
        "thaiyyal-node start --data-dir '/var/my data' --allow-http --join a:7411 --token TOKEN",
    )
    assert str(advice).splitlines()[1:] == [f"    {command}" for command in advice.commands]


def test_a_node_exits_if_all_its_peers_belong_to_another_cluster() -> None:
    advice = advise(node_status(foreign=["10.0.0.1:7411"], alone=True))
    assert advice.is_final
    assert "10.0.0.1:7411" in advice.text
    assert len(advice.commands) == 3
    assert "--join 10.0.0.1:7411 " in advice.commands[-1]


def test_a_removed_node_is_directed_to_a_reachable_member() -> None:
    """The addresses that the node remembers may be stale."""
    advice = advise(node_status(removed=True, places=["gone:7411", "b:7411"], refused_at=["b:7411"]))
    assert "--join b:7411 " in advice.commands[-1]


def test_a_node_that_found_its_cluster_ignores_another_cluster_at_an_old_address() -> None:
    advice = advise(node_status(foreign=["10.0.0.1:7411"], silent={"v0": "b:7411", "v1": "c:7411"}, voters=3))
    assert (advice.topic, advice.is_final) == ("voters", False)


@pytest.mark.parametrize("is_spread", [False, True])
def test_recovery_advice_warns_of_a_second_cluster_when_there_are_regions(is_spread: bool) -> None:
    advice = advise(node_status(silent={"v0": "b:7411", "v1": "c:7411"}, voters=3, is_spread=is_spread))
    assert (MAY_BE_CUT_OFF in advice.text) == is_spread


def test_a_node_without_peers_continues_and_lists_the_addresses_it_tries() -> None:
    advice = advise(node_status(alone=True, last_error="a:7411: Connection refused"))
    assert not advice.is_final
    assert advice.text == transcribed("a:7411, b:7411", "a:7411", "Connection")
    again = "thaiyyal-node start --data-dir '/var/my data' --allow-http --join HOST:7411"
    assert advice.commands == (again,), "without a token, which a member needs no more"


@pytest.mark.parametrize(("api", "option"), [("", ""), ("127.0.0.1:7420", " --node 127.0.0.1:7420")])
def test_a_suggested_command_targets_this_node(api: str, option: str) -> None:
    assert advise(node_status(api=api)).commands == (f"thaiyyal-node cluster members{option}",)


@pytest.mark.parametrize(
    ("silent", "voters", "about"),
    [(1, 2, "voters"), (1, 3, "leader"), (2, 3, "voters"), (2, 5, "leader"), (0, 0, "leader")],
)
def test_missing_voters_are_named_when_they_prevent_a_quorum(silent: int, voters: int, about: str) -> None:
    gone = {f"v{number}": f"host{number}:7411" for number in range(silent)}
    advice = advise(node_status(silent=gone, voters=voters))
    assert (advice.topic, advice.is_final) == (about, False)
    if about == "voters":
        assert "v0 at host0:7411" in advice.text
        assert advice.commands == ("thaiyyal-node cluster recover --single --data-dir '/var/my data'",)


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


def test_suggested_commands_preserve_the_program_path() -> None:
    command = StartCommand("./thaiyyal node.pyz", (("--token-file", ("f",)),))
    assert command.with_options(token="TOKEN") == "'./thaiyyal node.pyz' start --token TOKEN"
    assert command.subcommand("status") == "'./thaiyyal node.pyz' status"
