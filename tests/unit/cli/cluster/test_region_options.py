"""Tests `--region`, `--home` and `--role witness` in `start` and in the commands that print or run it."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import click
import pytest

from cli.cluster.commands.tokens import start_line
from cli.queues.commands.autoscale import _FleetFactory, _only_region
from cli.server.dev_cluster import DevCluster, assign_regions, create_dev_nodes
from node.identity.site_file import SITE_FILE, save_site
from node.identity.sites import NO_SITE, Site
from node.process.settings import NodeSettings
from tests.transcripts import Transcribed, transcribed
from tests.unit.cli.cluster import test_cluster_commands
from tests.unit.cli.cluster.test_autoscale import worker
from tests.unit.cli.cluster.test_dev import BASE
from tests.unit.cli.cluster.test_start_options import TOKEN, started  # noqa: F401 - a fixture
from tests.unit.cli.conftest import Command

JOIN = ("--join", "127.0.0.1:1", "--token", TOKEN)
WITNESS = ("--role", "witness", "--region", "ap", *JOIN)
DATA = Path("thaiyyal-data")

pytestmark = pytest.mark.usefixtures("started")


@pytest.fixture
def last(request: pytest.FixtureRequest):
    """Return a function that gives the settings of the latest start."""
    settings: list[NodeSettings] = request.getfixturevalue("started")
    return lambda: settings[-1]


def save_previous_site(site: Site, directory: Path = DATA) -> None:
    (directory / "raft").mkdir(parents=True)
    save_site(directory, site)


async def test_the_thaiyyal_home_variable_does_not_set_the_home_region(
    command: Command, last, monkeypatch
) -> None:
    monkeypatch.setenv("THAIYYAL_HOME", "/opt/thaiyyal")
    assert (await command("start")).status == 0
    assert last().cluster.site == NO_SITE
    monkeypatch.setenv("THAIYYAL_HOME_REGION", "us")
    assert (await command("start", "--region", "eu")).status == 0
    assert last().cluster.site == Site("eu", home="us")


async def test_region_and_home_are_advertised_with_the_labels(command: Command, last, monkeypatch) -> None:
    monkeypatch.setenv("THAIYYAL_REGION", "eu")
    assert (await command("start", "--home", "us", "--labels", "region=mine")).status == 0
    assert last().cluster.advertised_labels() == {"region": "mine", "=region": "eu", "=home": "us"}


async def test_a_witness_is_a_voter_without_slots_and_needs_no_master_key(command: Command, last) -> None:
    assert (await command("start", *WITNESS, "--encrypt-payloads", "--allow-http")).status == 0
    assert (last().cluster.role, last().cluster.site, last().slots) == ("voter", Site("ap", True), 0)


@pytest.mark.parametrize("site", [Site("eu"), Site("ap", is_witness=True)])
async def test_without_options_a_node_uses_its_saved_site(command: Command, last, site: Site) -> None:
    save_previous_site(site)
    assert (await command("start", "--home", "us")).status == 0
    assert last().cluster.site == site._replace(home="us")


async def test_the_site_saved_by_a_failed_first_start_is_ignored(command: Command, last) -> None:
    DATA.mkdir()
    save_site(DATA, Site("typo", is_witness=True))
    assert (await command("start", *JOIN)).status == 0
    assert last().cluster.site == NO_SITE


@pytest.mark.parametrize(
    ("before", "options", "told"),
    [
        (None, ("--region", "EU West"), transcribed()),
        (None, ("--home", "eu"), transcribed("--home", "--region")),
        (None, ("--role", "witness", *JOIN), transcribed("--region")),
        (None, ("--role", "witness", "--region", "ap"), transcribed()),
        (None, (*WITNESS, "--slots", "2", "--queues", "a"), transcribed("--slots, --queues")),
        (
            None,
            ("--region", "r" * 32, "--queues", ",".join(c * 60 for c in "abcdefg")),
            transcribed("--region", "--home"),
        ),
        (Site("eu"), ("--region", "us"), transcribed("eu", "us")),
        (Site("ap"), WITNESS, transcribed("--role")),
        (NO_SITE, WITNESS, transcribed("--role")),
        (Site("ap", True), ("--role", "voter"), transcribed("--role")),
        (Site("ap", True), ("--load", "mine"), transcribed("--load")),
    ],
)
async def test_invalid_options_are_rejected_before_anything_changes(
    command: Command, before: Site | None, options: tuple[str, ...], told: Transcribed
) -> None:
    if before is not None:
        save_previous_site(before)
    files = all_files()
    status, _, err = await command("start", *options)
    assert (status, all_files()) == (2, files)
    assert err == told


def all_files() -> dict[Path, bytes]:
    return {path: path.read_bytes() if path.is_file() else b"" for path in Path().rglob("*")}


async def test_a_setting_that_is_invalid_for_a_witness_is_named_with_its_source(
    command: Command, monkeypatch
) -> None:
    monkeypatch.setenv("THAIYYAL_SLOTS", "2")
    assert (await command("start", *WITNESS)).err == transcribed("--slots")


@pytest.mark.parametrize("content", [b"", b"[]", b'{"region": 5}', b'{"region": "EU"}', b"\xff", b"[" * 5000])
async def test_a_damaged_site_file_is_reported_with_the_expected_content(
    command: Command, content: bytes
) -> None:
    save_previous_site(Site("eu"))
    (DATA / SITE_FILE).write_bytes(content)
    status, _, err = await command("start")
    assert (status, err) == (6, transcribed("site.json"))


def test_the_join_command_has_the_role_and_a_region_if_the_cluster_uses_regions() -> None:
    token, plain = test_cluster_commands.TOKEN, [worker("a")]
    placed = [replace(worker("a"), region="eu")]
    assert "--region" not in start_line(token, plain)
    assert start_line(token, placed).endswith(" --region REGION")
    assert start_line(token, plain, Site("", True)).endswith(" --role witness --region REGION")
    assert start_line(token, placed, Site("ap", True)).endswith(" --role witness --region ap")


async def test_a_witness_requests_a_voter_certificate(command: Command) -> None:
    from cryptography import x509

    status, _, err = await command("cluster", "certificates", "request", "--role", "witness")
    assert (status, err, "--region REGION" in err) == (0, transcribed("--role"), True)
    request = x509.load_pem_x509_csr(Path("node.csr").read_bytes())
    assert "voter" in str(request.extensions.get_extension_for_class(x509.SubjectAlternativeName).value)
    Path("second").mkdir()
    _, out, _ = await command("cluster", "certificates", "request", "--output", "second", "--json")
    assert json.loads(out) == {"key": "second/node.key", "request": "second/node.csr"}


def test_dev_distributes_nodes_over_regions_and_remembers_them(tmp_path: Path) -> None:
    def options(nodes: int, regions: list[str], witness: str) -> list[str]:
        children = create_dev_nodes(tmp_path, nodes, api_port=BASE)
        assign_regions(children, regions, witness)
        development = DevCluster(children, 1, [], for_steps=["--slots", "1"], verbose=False)
        lines = [development._command(child) for child in children]
        for child in children:
            if not child.directory.exists():
                save_previous_site(child.site, child.directory)
        return [
            " ".join(word for word in line[10:] if word != "--join" and ":" not in word) for line in lines
        ]

    first = options(4, ["eu", "us"], "ap")
    assert first == [
        "--slots 1 --region eu",
        "--slots 1 --region us",
        "--slots 1 --region eu --role worker",
        "--role witness --region ap",
    ]
    assert options(4, [], "") == first
    assert options(5, ["eu", "us"], "ap")[3] == first[3]


def test_autoscale_starts_and_counts_the_workers_of_its_region(tmp_path: Path) -> None:
    members = [replace(worker(id), region=region) for id, region in (("a", "eu"), ("b", "us"), ("c", "us"))]
    assert (_only_region([worker("a")]), _only_region(members[1:])) == ("", "us")
    with pytest.raises(click.UsageError, check=transcribed("(eu, us)", "--region")):
        _only_region(members)
    assert _FleetFactory("true", None, None, (), "us").fleet(members).count == 2
    assert _FleetFactory("true", None, None, (), "").fleet(members).count == 3
    assert _FleetFactory(None, 1, tmp_path, (), "us").fleet(members)._options[-2:] == ["--region", "us"]
