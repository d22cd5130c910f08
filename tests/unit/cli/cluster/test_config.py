"""Tests settings from flags, environment variables and a file: precedence, validation and reloading."""

from __future__ import annotations

import json
import logging
import os
import re
from pathlib import Path

import pytest

import node.process.main
from cli.server.config_examples import example
from cli.server.config_file import read_config_file
from cli.server.processes import node_environment
from cli.server.reload import SettingsReloader, log_setting_sources, warn_of_unknown_variables
from cli.server.start_options import start_settings
from node.process.settings import NodeSettings
from tests.transcripts import Transcribed, transcribed
from tests.unit.cli.conftest import Command


@pytest.fixture
def started(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> list[NodeSettings]:
    """Capture the settings that `start` would run with, ignoring the real user and system configuration."""
    for name in [name for name in os.environ if name.startswith("THAIYYAL_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "own"))
    monkeypatch.setattr("cli.server.settings.SYSTEM_FILE", tmp_path / "system.toml")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(logging.getLogger(), "handlers", [])  # `start` installs its own
    found: list[NodeSettings] = []
    monkeypatch.setattr(node.process.main, "run_peer", lambda settings, on_reload: found.append(settings))
    return found


async def test_flags_override_variables_and_variables_override_the_file(
    command: Command, started: list[NodeSettings], monkeypatch: pytest.MonkeyPatch
) -> None:
    Path("a.toml").write_text('slots = 2\nvoters = 5\napi = ":7500"\n')
    monkeypatch.setenv("THAIYYAL_SLOTS", "3")
    monkeypatch.setenv("THAIYYAL_VOTERS", "7")
    assert (await command("start", "--config", "a.toml", "--slots", "4")).status == 0
    [settings] = started
    assert (settings.slots, settings.cluster.voters, settings.api.port) == (4, 7, 7500)


async def test_a_file_supports_the_same_settings_as_flags(
    command: Command, started: list[NodeSettings]
) -> None:
    Path("etc").mkdir()
    Path("etc/a.toml").write_text(
        'data_dir = "data"\ndrain_time = 30\nqueues = ["a", "b"]\nallow_http = true\n'
        'join = ["127.0.0.1:7001"]\ntoken_file = "gone"\n'
        '[labels]\nzone = "b"\n[limit]\ntasks_queued_max = 9\n[setting]\nallowed_domains = ["a.example"]\n'
    )
    Path("etc/data/security").mkdir(parents=True)
    Path("etc/data/security/cluster.json").touch()  # joined, so no token is needed
    result = await command("start", "--config", "etc/a.toml")
    assert result.status == 0, result.err
    [settings] = started
    assert settings.data_dir == Path("etc/data").absolute(), "relative to the file"
    assert (settings.drain_s, settings.stop_timeout_s) == (30, 45)
    assert (settings.cluster.queues, settings.cluster.labels) == (("a", "b"), {"zone": "b"})
    assert settings.coordinator.tasks_queued_max == 9
    assert settings.worker.language.allow_http
    assert settings.worker.language.allowed_domains == ("a.example",)


async def test_the_user_file_is_preferred_to_the_system_file_and_both_can_be_skipped(
    command: Command, started: list[NodeSettings], tmp_path: Path
) -> None:
    (tmp_path / "system.toml").write_text("slots = 2")
    await command("start")
    (tmp_path / "own" / "thaiyyal-node").mkdir(parents=True)
    (tmp_path / "own" / "thaiyyal-node" / "config.toml").write_text("slots = 3")
    await command("start")
    await command("start", "--config", os.devnull, "--slots-max", "9")
    assert [(settings.slots, settings.slots_max) for settings in started] == [(2, 0), (3, 0), (1, 9)]


async def test_a_slots_flag_overrides_slots_max_in_the_file(
    command: Command, started: list[NodeSettings]
) -> None:
    Path("a.toml").write_text("slots_max = 8")
    assert (await command("start", "--config", "a.toml", "--slots", "2")).status == 0
    assert (started[0].slots, started[0].slots_max) == (2, 0)
    Path("a.toml").write_text("slots_max = 8\nslots = 2")
    assert (await command("start", "--config", "a.toml")).status == 2


@pytest.mark.parametrize(
    ("text", "told"),
    [
        ("\nslotz = 4", transcribed("a.toml:2", "slotz", "slots")),
        ("tasks_queued_max = 4", transcribed("tasks_queued_max")),
        ("slots: 4", transcribed()),
        ("data_dir = /var/lib", transcribed()),
        ("api_open = 'yes'", transcribed("a.toml:1", "api_open", "yes")),
        ("#\n\tslots_max\t= 5000", transcribed("a.toml:2", "slots_max", "5000", "1024")),
        ("[limit]\nslots = 4", transcribed("slots", "[limit]")),
        ("role = 'worker'", transcribed("--role", "--join")),
        ("api_tls_cert = 'no.pem'", transcribed("no.pem")),
    ],
)
async def test_an_error_shows_its_location_and_the_allowed_values(
    command: Command, started: list[NodeSettings], text: str, told: Transcribed
) -> None:
    Path("a.toml").write_text(text)
    for arguments in (("cluster", "config", "check", "a.toml"), ("start", "--config", "a.toml")):
        result = await command(*arguments)
        assert result.status == 2
        assert result.err == told
    assert not started


async def test_a_wrong_variable_is_named(
    command: Command, started: list[NodeSettings], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("THAIYYAL_SLOTS", "many")
    assert (await command("start")).err == transcribed("THAIYYAL_SLOTS", "slots")


async def test_each_value_is_shown_with_its_origin_and_no_secret_is(
    command: Command, started: list[NodeSettings], monkeypatch: pytest.MonkeyPatch
) -> None:
    Path("a.toml").write_text(
        '# mine\ntoken = "tok-1"\notlp = "http://me:pass@host:4318"\n[labels]\nzone = "b"\n'
    )
    monkeypatch.setenv("THAIYYAL_CONFIG", "a.toml")
    monkeypatch.setenv("THAIYYAL_LOG_LEVEL", "debug")
    shown = await command("cluster", "config", "show", "--json", "--api", ":7")
    settings = {each["key"]: (each["value"], each["origin"]) for each in json.loads(shown.out)["settings"]}
    file = Path("a.toml").absolute()
    assert settings["token"] == ("(hidden)", f"{file}:2")
    assert settings["otlp"] == ("http://…@host:4318", f"{file}:3")
    assert settings["labels"] == (["zone=b"], f"{file}:4")
    assert settings["api"] == (":7", "--api")
    assert settings["log_level"] == ("debug", "THAIYYAL_LOG_LEVEL")
    assert settings["voters"] == ("3", "default")
    assert settings["advertise"] == (None, "default")
    plain = await command("cluster", "config", "show", "--changed")
    assert [line.split()[0] for line in plain.out.splitlines()] == [
        "SETTING",
        "token",
        "labels",
        "otlp",
        "log_level",
    ]


def test_the_example_has_every_setting_and_can_be_read(tmp_path: Path) -> None:
    file = tmp_path / "a.toml"
    file.write_text(re.sub(r"^# (\w+ = )", r"\1", example(), flags=re.MULTILINE))
    settings = start_settings.settings()
    assert read_config_file(file, settings).values.keys() == settings.keys()


def test_a_reload_applies_the_log_level_and_lists_settings_that_need_a_restart(
    started: list[NodeSettings], caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    levels: list[str] = []
    monkeypatch.setattr("node.telemetry.logs.configure_logs", lambda form, level: levels.append(level))
    caplog.set_level(logging.INFO)
    file = Path("a.toml")
    file.write_text("slots = 2")
    reload = SettingsReloader(start_settings.make_context("start", ["--config", "a.toml", "--voters", "1"]))
    file.write_text('slots = 3\nvoters = 5\nlog_level = "debug"')
    reload()
    file.write_text("slots = ")
    reload()
    told, refused = caplog.records
    assert levels == ["debug"]
    assert (vars(told)["changed"], vars(told)["need_a_restart"]) == (["log_level"], ["slots"])
    assert vars(refused)["reason"] == transcribed()


def test_start_logs_the_settings_that_are_not_from_the_command_line(
    started: list[NodeSettings], caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    Path("a.toml").write_text('slots = 2\ntoken = "tok-1"')
    log_setting_sources(start_settings.make_context("start", ["--config", "a.toml", "--voters", "1"]))
    [told] = caplog.records
    file = Path("a.toml").absolute()
    assert vars(told)["origins"] == {"slots": f"{file}:1", "token": f"{file}:2"}


def test_a_misspelled_variable_gives_a_warning(caplog: pytest.LogCaptureFixture) -> None:
    others = ("NODE", "API_TOKEN", "TENANT", "CA", "MASTER_KEY", "CONFIG", "PORT", "SERVICE_HOST", "DATA_DIR")
    warn_of_unknown_variables(start_settings, {f"THAIYYAL_{name}": "x" for name in (*others, "DATADIR")})
    [record] = caplog.records
    assert (vars(record)["variable"], vars(record)["meant"]) == ("THAIYYAL_DATADIR", "THAIYYAL_DATA_DIR")


def test_nodes_started_by_a_command_do_not_inherit_local_settings(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for name in [name for name in os.environ if name.startswith("THAIYYAL_")]:  # set in soak runs
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("THAIYYAL_DATA_DIR", "/var/lib/thaiyyal")
    monkeypatch.setenv("THAIYYAL_MASTER_KEY", "kept")
    environment = node_environment("tok-1")
    ours = {name: value for name, value in environment.items() if name.startswith("THAIYYAL_")}
    assert ours == {
        "THAIYYAL_CONFIG": os.devnull,
        "THAIYYAL_MASTER_KEY": "kept",
        "THAIYYAL_TOKEN": "tok-1",
    }


async def test_resources_come_from_a_file_a_variable_or_flags(
    command: Command, started: list[NodeSettings], monkeypatch: pytest.MonkeyPatch
) -> None:
    Path("a.toml").write_text('resources = { gpu = 1, memory = "2GiB", cpu = 1.5 }\n')
    await command("start", "--config", "a.toml")
    monkeypatch.setenv("THAIYYAL_RESOURCES", "cpu=500m,gpu=2")
    await command("start")
    await command("start", "--resources", "gpu=3", "--resources", "tpu=4")
    assert [each.worker.resources for each in started] == [
        {"gpu": 1, "memory": 2 << 30, "cpu": 1500},
        {"cpu": 500, "gpu": 2},
        {"gpu": 3, "tpu": 4},
    ]


@pytest.mark.parametrize(
    ("given", "words"),
    [
        ("gpu", transcribed()),
        ("gpu=0", transcribed()),
        ("memory=3", transcribed()),
        ("slots=3", transcribed()),
        ("gpu=1,gpu=2", transcribed()),
        (",".join(f"thing{number}=1" for number in range(17)), transcribed("16")),
    ],
)
async def test_invalid_resources_are_rejected(
    command: Command, started: list[NodeSettings], given: str, words: Transcribed
) -> None:
    refused = await command("start", "--resources", given)
    assert (refused.status, refused.err, started) == (2, words, [])
