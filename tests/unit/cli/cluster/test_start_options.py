"""Tests how the cluster options of `start` combine, and that invalid ones are rejected before startup."""

from __future__ import annotations

import base64
import logging
import os
import re
import socket
from pathlib import Path
from typing import Any

import pytest

import node.process.main
from cli.server.start_options import start_settings
from node.identity.join_tokens import JoinToken
from node.language.request_times import duration_s
from node.process.settings import NodeSettings
from node.system.addresses import format_address, parse_address
from tests.transcripts import Transcribed, transcribed
from tests.unit.cli.conftest import Command

TOKEN = JoinToken(ca_fingerprint=b"f" * 32, secret=b"s" * 20).text


@pytest.fixture
def started(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> list[NodeSettings]:
    """Capture the settings that `start` would run a node with."""
    monkeypatch.delenv("THAIYYAL_TOKEN", raising=False)
    monkeypatch.setenv("THAIYYAL_CONFIG", os.devnull)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(logging.getLogger(), "handlers", [])  # `start` installs its own
    found: list[NodeSettings] = []
    monkeypatch.setattr(node.process.main, "run_peer", lambda settings, on_reload: found.append(settings))
    return found


async def test_the_help_shows_every_option_once_in_its_section(command: Command) -> None:
    _, out, _ = await command("start", "--help")
    sections = dict(re.findall(r"^(\S[^\n]*):\n((?:  .*\n|\n)+)", out, re.MULTILINE))
    shown = {title: re.findall(r"^  (--[\w-]+|-h)", rows, re.MULTILINE) for title, rows in sections.items()}
    assert sorted(option for options in shown.values() for option in options) == sorted(
        ["-h", *(option.opts[0] for option in start_settings.params)]
    )
    node, cluster = (
        next(title for title in shown if each in shown[title]) for each in ("--config", "--join")
    )
    assert (node, cluster) == (transcribed(), transcribed())
    assert shown[node][:-1] == ["--config", "--data-dir", "--api", "--public-url", "--drain-time"]


async def test_without_options_a_node_is_alone_on_loopback(
    command: Command, started: list[NodeSettings]
) -> None:
    assert (await command("start")).status == 0
    [settings] = started
    assert (settings.cluster.host, settings.cluster.port, settings.cluster.join) == ("127.0.0.1", 7411, ())


async def test_hints_can_repeat_the_command_line_without_secrets(
    command: Command, started: list[NodeSettings]
) -> None:
    typed = ("--data-dir", "my data", "--join=127.0.0.1:1", "--token", TOKEN, "--no-allow-http", "--slots=2")
    assert (await command("start", *typed)).status == 0
    assert started[0].command.with_options(join="a:7411") == (
        "thaiyyal-node start --data-dir 'my data' --token TOKEN --no-allow-http --slots 2 --join a:7411"
    )


async def test_the_first_node_sets_its_advertised_address(
    command: Command, started: list[NodeSettings]
) -> None:
    assert (
        await command("start", "--cluster", "0.0.0.0:7500", "--advertise", "127.0.0.1", "--voters", "5")
    ).status == 0
    cluster = started[0].cluster
    assert (cluster.host, cluster.port, cluster.advertise, cluster.voters) == (
        "0.0.0.0",
        7500,
        "127.0.0.1",
        5,
    )


async def test_advertise_implies_listening_on_all_interfaces(
    command: Command, started: list[NodeSettings]
) -> None:
    assert (await command("start", "--advertise", "127.0.0.1")).status == 0
    assert (started[0].cluster.host, started[0].cluster.port) == ("::", 7411)


async def test_a_node_joining_a_remote_host_listens_everywhere_and_advertises_its_source_address(
    command: Command, started: list[NodeSettings], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cli.server.cluster_options.own_address_towards", lambda address: f"me-to-{address}")
    result = await command("start", "--join", "192.0.2.1", "--token", TOKEN)
    assert result.status == 0, result.err
    cluster = started[0].cluster
    assert (cluster.host, cluster.port) == ("::", 7411)
    assert cluster.advertise == "me-to-192.0.2.1:7411"
    assert (cluster.join, cluster.token) == (("192.0.2.1:7411",), TOKEN)


async def test_a_node_that_joins_on_this_machine_stays_on_loopback(
    command: Command, started: list[NodeSettings]
) -> None:
    arguments = ["--cluster", "127.0.0.1:7412", "--join", "127.0.0.1:7411,localhost:7413", "--join", "[::1]"]
    assert (await command("start", *arguments, "--token", TOKEN)).status == 0
    cluster = started[0].cluster
    assert (cluster.host, cluster.advertise) == ("127.0.0.1", None)
    assert cluster.join == ("127.0.0.1:7411", "localhost:7413", "[::1]:7411")


async def test_a_workers_options_reach_its_settings(command: Command, started: list[NodeSettings]) -> None:
    arguments = ["--role", "worker", "--queues", "gpu, cpu", "--labels", "zone=b,disk=ssd", "--labels", "a=1"]
    arguments += ["--replace-after", "90s", "--join", "127.0.0.1:7411", "--token", TOKEN.upper()]
    arguments += ["--limit", "tasks_queued_max=1000", "--limit", "aging_s=1.5"]
    arguments += ["--limit", "dead_letters_keep_s=60.5", "--limit", "dead_letters_max=10"]
    arguments += ["--limit", "history_keep_s=7776000", "--limit", "audit_keep_max=5"]
    assert (await command("start", *arguments, "--insecure")).status == 0
    cluster = started[0].cluster
    assert (cluster.role, cluster.queues) == ("worker", ("gpu", "cpu"))
    assert cluster.labels == {"zone": "b", "disk": "ssd", "a": "1"}
    assert (cluster.replace_after_s, cluster.insecure, cluster.token) == (90.0, True, TOKEN)
    limits = started[0].coordinator
    assert (limits.tasks_queued_max, limits.aging_s) == (1000, 1.5)
    assert (limits.history_keep_s, limits.audit_keep_max) == (7_776_000, 5)
    letters = limits.limits.dead_letters
    assert (letters.keep_s, letters.count_max) == (60.5, 10)


async def test_the_token_comes_from_a_file_or_the_environment_too(
    command: Command, started: list[NodeSettings], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "token").write_text(f"{TOKEN}\n")
    assert (await command("start", "--join", "127.0.0.1", "--token-file", "token")).status == 0
    monkeypatch.setenv("THAIYYAL_TOKEN", TOKEN)
    assert (await command("start", "--join", "127.0.0.1")).status == 0
    assert (await command("start")).status == 0  # the token is ignored without --join
    assert [settings.cluster.token for settings in started] == [TOKEN, TOKEN, None]


async def test_a_member_that_starts_again_needs_no_token(
    command: Command, started: list[NodeSettings], tmp_path: Path
) -> None:
    (tmp_path / "data" / "security").mkdir(parents=True)
    (tmp_path / "data" / "security" / "cluster.json").write_text("{}")
    result = await command("start", "--data-dir", str(tmp_path / "data"), "--join", "127.0.0.1")
    assert result.status == 0, result.err
    assert started[0].cluster.token is None


async def test_a_member_restarted_without_join_advertises_the_same_address(
    command: Command, started: list[NodeSettings], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cli.server.cluster_options.own_address_towards", lambda address: f"me-to-{address}")
    (tmp_path / "neighbours.json").write_text('["192.0.2.1:7411"]')
    assert (await command("start", "--data-dir", str(tmp_path))).status == 0
    assert (await command("start", "--data-dir", str(tmp_path), "--cluster", "127.0.0.1:7411")).status == 0
    found = [settings.cluster for settings in started]
    assert [(cluster.host, cluster.advertise) for cluster in found] == [
        ("::", "me-to-192.0.2.1:7411"),
        ("127.0.0.1", None),
    ]
    assert found[0].join == ()


@pytest.mark.parametrize("options", [("--advertise", "hosta"), ("--join", "hosta", "--token", TOKEN)])
@pytest.mark.parametrize(("number", "status"), [(socket.EAI_AGAIN, 5), (socket.EAI_NONAME, 2)])
async def test_a_temporary_dns_failure_is_not_a_configuration_error(
    command: Command, monkeypatch: pytest.MonkeyPatch, options: tuple[str, ...], number: int, status: int
) -> None:
    """A service manager restarts the node after exit status 5 but not 2. DNS may not be ready at boot."""

    def fails(*arguments: Any, **named: Any) -> Any:
        raise socket.gaierror(number, "no answer")

    monkeypatch.setattr(socket, "getaddrinfo", fails)
    result = await command("start", *options)
    assert (result.status, "hosta" in result.err) == (status, True)


def long_labels(count: int) -> str:
    return ",".join(f"label{number:02}={'v' * 40}" for number in range(count))


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["--cluster", "0.0.0.0:7411"], transcribed("--advertise")),
        (["--cluster", "[::]:7411"], transcribed("--advertise")),
        (["--cluster", "::1:7411"], transcribed()),
        (["--cluster", "nope"], transcribed()),
        (["--cluster", "h:99999"], transcribed()),
        (["--advertise", "0.0.0.0"], transcribed()),
        (["--advertise", "hostA:7411"], transcribed("--cluster")),
        (["--join", "127.0.0.1:0"], transcribed()),
        (["--join", "127.0.0.1"], transcribed()),
        (["--join", "127.0.0.1", "--token", "tnj1-abc"], transcribed()),
        (["--token", TOKEN], transcribed("--join")),
        (["--role", "worker"], transcribed("--role", "--join")),
        (["--role", "boss"], transcribed("boss")),
        (["--queues", "a,,b"], transcribed()),
        (["--queues", "x" * 65], transcribed()),
        (["--labels", "zone"], transcribed("zone")),
        (["--labels", "zone=a,zone=b"], transcribed("zone")),
        (["--labels", "zone=" + "b" * 65], transcribed("64")),
        (["--labels", long_labels(12)], transcribed("512")),
        (["--voters", "4"], transcribed("'4'")),
        (["--replace-after", "soon"], transcribed()),
        (["--limit", "tasks_queued_max=0"], transcribed("1")),
        (["--limit", "tasks=5"], transcribed("tasks")),
        (["--limit", "tasks_queued_max"], transcribed()),
        (["--replace-after", "1s"], transcribed()),
        (["--insecure", "--cluster", "192.0.2.1:7411"], transcribed("--insecure", "--cluster")),
        (["--insecure", "--advertise", "192.0.2.1"], transcribed("--insecure")),
        (
            ["--insecure", "--cluster", "127.0.0.1:7412", "--join", "192.0.2.1:7411"],
            transcribed("--insecure", "--join"),
        ),
    ],
)
async def test_invalid_options_are_rejected_early_with_advice(
    command: Command, started: list[NodeSettings], arguments: list[str], words: Transcribed
) -> None:
    status, out, err = await command("start", *arguments)
    assert (status, out) == (2, "")
    assert err == words
    assert TOKEN not in err
    assert started == []


async def test_labels_up_to_the_size_limit_are_accepted(
    command: Command, started: list[NodeSettings]
) -> None:
    assert (await command("start", "--labels", long_labels(6))).status == 0


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("127.0.0.1:7410", ("127.0.0.1", 7410)),
        (":7410", ("127.0.0.1", 7410)),
        ("[::1]:0", ("::1", 0)),
        ("host", ("host", 7)),
        ("[fe80::1]", ("fe80::1", 7)),
    ],
)
def test_host_and_port_are_parsed(text: str, found: tuple[str, int]) -> None:
    assert parse_address(text, default_port=7) == found
    assert parse_address(format_address(*found)) == found


@pytest.mark.parametrize("text", ["", "host", ":", "host:x", "a:b:1", "http://h:1", "h:-1", "[::1", "h :1"])
def test_an_invalid_host_and_port_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match=r"HOST:PORT"):
        parse_address(text)


@pytest.mark.parametrize(
    ("text", "seconds"), [("90", 90), ("90s", 90), ("1.5m", 90), ("5min", 300), ("2h", 7200), ("1d", 86400)]
)
def test_times_have_units(text: str, seconds: Any) -> None:
    assert duration_s(text) == seconds


def test_the_sample_token_is_well_formed() -> None:
    assert TOKEN.startswith("tnj1-")
    assert base64.b32encode(b"f" * 32).decode().rstrip("=").lower() in TOKEN
