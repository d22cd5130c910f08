"""Tests offline `debug inspect FILE`, debug bundle encryption, and how an exported file is written."""

from __future__ import annotations

import asyncio
import io
import json
import os
import resource
import shutil
import subprocess
import sys
from pathlib import Path

import click
import pytest
from msgspec.structs import replace
from pyrage import x25519

from cli.debugging import bundle_files
from cli.debugging.bundle_encryption import encrypt_bundle, parse_recipients
from cli.debugging.bundle_files import create_private_file, is_bundle_path, open_bundle
from cli.debugging.time_travel.bundle_client import BundleClient
from node.features.debugging.bundles.format.file import pack_bundle, unpack_bundle
from node.features.debugging.recordings.process import limits
from tests.support.rigs import bundles_rig
from tests.support.rigs.classified_data import flow, step
from tests.transcripts import transcribed
from tests.unit.debugging.bundles.files import changed, eventful
from thaiyyal.client import ApiError

pytestmark = pytest.mark.shard("debugging")

ID = bundles_rig.ID
ENDLESS = "range(0, 9999).map(a => sum(range(0, 9999).map(b => sum(range(0, 9999)))))"
needs_age = pytest.mark.skipif(not shutil.which("age"), reason="age is not installed")


@pytest.fixture(scope="module")
def bundle():
    return eventful()


@pytest.fixture
def incident(bundle, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("incident.tnx").write_bytes(pack_bundle(bundle))
    return Path("incident.tnx")


@pytest.fixture
def debug(command, monkeypatch):
    """Return a function that runs `debug` with `lines` as standard input. Any attempt to contact a node fails."""
    monkeypatch.setattr("cli.common.node_calls.open_client", None)

    def run(*arguments, lines=()):
        typed = io.BufferedReader(io.BytesIO("\n".join(lines).encode()))
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(typed))
        return command("debug", *map(str, arguments))

    return run


async def test_every_command_works_on_a_file_and_nothing_is_written(debug, incident):
    lines = (
        *("first node.price == 8", "item", "back", "next", "goto each", "into each[1]", "out", "goto charge"),
        *("show charge", "print node.stamp.big", "into ship", "origin node.net.euros", "out", "show"),
    )
    status, out, err = await debug(incident, lines=lines)
    assert status == 0, err
    assert out.startswith("order v1 · completed · ")
    assert "> item\n4\n" in out
    assert f"> print node.stamp.big\n{10**30}\n" in out
    assert "\nship v1 · completed · " in out
    assert "2.5  inputs.items[1]" in out.partition("> origin")[2], "from the child into its parent"
    assert err == f"incident.tnx: execution {ID}, exported at 2027-01-15T08:10:00.010Z by 0.19.0\n"
    assert os.listdir() == ["incident.tnx"]


async def test_one_event_is_shown_as_text_and_as_json(debug, incident):
    assert "edited" in (await debug(incident, "--step", "charge")).out
    moment = json.loads((await debug(incident, "--at", "2", "--json")).out)
    assert (moment["id"], moment["event"]["type"], "stand_ins" in moment) == (ID, "execution_started", False)
    status, _, err = await debug(incident, "--at", "999")
    assert (status, "999" in err) == (4, True)


@pytest.mark.parametrize(
    ("line", "status", "said"),
    [
        ("fork", 1, transcribed("fork")),
        ("continue", 1, transcribed("continue")),
        ("1 + * 2", 4, transcribed("  1 + * 2\n      ^")),
    ],
)
async def test_commands_that_do_not_work_on_a_file_are_reported(debug, incident, line, status, said):
    ended = await debug(incident, lines=[line])
    assert (ended.status, ended.err) == (status, said)


async def test_placeholders_masks_missing_children_and_edits_are_reported(debug, incident, bundle):
    [child] = bundle.sources.keys() - {ID}
    lacking = replace(
        bundle,
        sources={ID: bundle.sources[ID]},
        values=("node.price",),
        masked=("[payment]",),
        left_out={child: "it is kept no longer"},
    )
    masked = changed(
        pack_bundle(lacking), "recording.json", lambda it: it["record"]["context"].update(a="[payment]")
    )
    incident.write_bytes(masked)
    status, out, err = await debug(incident, "--json", lines=["inputs.a", "into ship"])
    answer = json.loads(out)
    assert (status, answer["stand_ins"], answer["masked"]) == (4, True, ["[payment]"])
    assert err == transcribed("node.price", "recording.json", child, lacking.left_out[child])


async def test_terminal_control_codes_in_a_file_are_escaped(debug, incident):
    evil = "\x1b]0;x\x07\x9b2J"
    workflow = flow(step("a", "expression", expression="inputs"))
    made = await asyncio.to_thread(bundles_rig.bundle_of, workflow, {evil: evil})
    incident.write_bytes(pack_bundle(replace(made, values=(evil,), masked=(evil,), left_out={evil: evil})))
    for more in ((), ("--json",)):
        _, out, err = await debug(incident, *more, lines=["show", "back", "inputs", "origin inputs", "fork"])
        assert "\\u009b2J" in out, err
        assert err == transcribed()
        assert (out + err).replace("\n", "").isprintable()


async def test_an_impossible_event_fails_with_a_reason(debug, incident):
    odd = {"kind": "operation", "at": 1, "text": '{"event": "execution_migrated"}'}
    data = incident.read_bytes()

    def begin_as_it_ends(recording):
        image = {"is": "Image", "at": 1, "rules": {"level": 15}, "entries": 0, "letters": []}
        recording["moves"] = [image | {"record": recording["record"] | {"journal": [odd]}}]

    data = changed(data, "events.json", lambda events: events.__setitem__(slice(None), [odd]))
    data = changed(data, "recording.json", lambda recording: recording["record"].update(moves=1, told=0))
    incident.write_bytes(changed(data, "recording.json", begin_as_it_ends))
    for more in ((), ("--at", "1")):
        status, _, err = await debug(incident, *more)
        assert (status, err) == (1, transcribed()), err


async def test_an_endless_expression_is_cancelled_or_times_out_and_the_next_one_works(bundle, monkeypatch):
    with BundleClient(bundle) as recorded:
        await recorded.at(ID)
        pid = recorded._process._pid
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.1):
                await recorded.evaluate(ID, ENDLESS)
        assert not Path(f"/proc/{pid}").exists()
        monkeypatch.setattr(limits, "job_s_max", 0.3)
        with pytest.raises(ApiError, match="job_s_max"):
            await recorded.evaluate(ID, ENDLESS)
        answers = await asyncio.gather(*(recorded.evaluate(ID, f"{number} * 2") for number in range(3)))
        assert [each.value for each in answers] == [0, 2, 4]


async def test_the_bundle_process_has_a_memory_limit_and_inherits_no_open_files(bundle):
    with BundleClient(bundle) as recorded:
        await recorded.at(ID)
        own = Path(f"/proc/{recorded._process._pid}")
        has = int((own / "statm").read_text().split()[0]) * resource.getpagesize()
        assert 0 < resource.prlimit(int(own.name), resource.RLIMIT_AS)[1] <= has + 2 * limits.memory_bytes_max
        assert {os.readlink(each)[:7] for each in (own / "fd").iterdir()} == {"/dev/nu", "socket:"}
    assert not own.exists()


@pytest.mark.parametrize(
    ("arguments", "status", "said"),
    [
        ("gone.tnx", 2, transcribed("gone.tnx: No such file or directory")),
        ("./", 2, transcribed()),
        (".", 2, transcribed()),
        ("notes", 1, transcribed("notes")),
        (f"{ID} --values node.price", 2, transcribed("--export")),
        (f"{ID} --identity notes", 2, transcribed("--identity")),
        (f"{ID} --export a.tnx --at 3", 2, transcribed()),
        ("incident.tnx --export a.tnx", 2, transcribed()),
        (f"{ID} --export incident.tnx", 2, transcribed("incident.tnx")),
        (f"{ID} --export no/a.tnx", 2, transcribed("no/a.tnx", "No such")),
        (f"{ID} --export /dev/null --force", 2, transcribed()),
        (f"{ID} --export - --json", 2, transcribed()),
        (f"{ID} --export a.tnx --for age1abc", 2, transcribed("age1abc…")),
        (f"{ID} --export a.tnx --for ann", 2, transcribed()),
        (f"{ID} --export a.tnx --for AGE-SECRET-KEY-1HIDDEN", 2, transcribed()),
    ],
)
async def test_invalid_files_and_options_are_rejected_before_any_request(
    debug, incident, arguments, status, said
):
    Path("notes").write_text("no ZIP")
    ended = await debug(*arguments.split())
    assert (ended.status, ended.err, "HIDDEN" in ended.err) == (status, said, False), ended.err
    assert sorted(os.listdir()) == ["incident.tnx", "notes"]


def test_a_file_name_that_looks_like_an_id_needs_a_slash(incident):
    Path("0001a2").touch()
    assert [is_bundle_path(each) for each in ("0001a2", "./0001a2", "nothing", "A.TNX")] == [
        False,
        True,
        False,
        True,
    ]


def test_an_endless_file_is_not_read_to_its_end(monkeypatch):
    monkeypatch.setattr(bundle_files, "file_bytes_max", 1000)
    with pytest.raises(click.ClickException, match="file_bytes_max"):
        open_bundle("/dev/zero")


def test_an_export_is_atomic_private_and_never_overwrites_a_file_created_meanwhile(incident):
    def write(name, meanwhile, *, replaces=False):
        with create_private_file(name, replaces=replaces) as file:
            file.write(b"ours")
            meanwhile()

    with pytest.raises(ZeroDivisionError):
        write("incident.tnx", lambda: 1 / 0, replaces=True)
    with pytest.raises(click.ClickException, check=transcribed()):
        write("a.tnx", lambda: Path("a.tnx").write_text("theirs"))
    assert (incident.read_bytes()[:2], Path("a.tnx").read_text()) == (b"PK", "theirs")
    Path("link.tnx").symlink_to("a.tnx")
    write("link.tnx", lambda: None, replaces=True)
    write("b.tnx", lambda: None)
    assert [Path(name).read_text() for name in ("a.tnx", "b.tnx", "link.tnx")] == ["theirs", "ours", "ours"]
    assert Path("b.tnx").stat().st_mode & 0o777 == 0o600
    assert sorted(os.listdir()) == ["a.tnx", "b.tnx", "incident.tnx", "link.tnx"]


# ---- Encryption


def age(*arguments, given=b""):
    return subprocess.run(["age", *arguments], input=given, capture_output=True, check=True).stdout


def key_of(name, encoding="utf-8"):
    """Write a new age identity to the file `name`, and return its public key."""
    key = x25519.Identity.generate()
    Path(name).write_text(f"# public key: {key.to_public()}\r\n{key}\r\n", encoding)
    return str(key.to_public())


@needs_age
def test_age_decrypts_a_bundle_encrypted_for_age_and_ssh_keys(incident):
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", "bob"], check=True)
    data = incident.read_bytes()
    incident.write_bytes(encrypt_bundle(data, parse_recipients([key_of("ann"), "bob.pub"])))
    assert b"versions.json" not in incident.read_bytes()
    for name in ("ann", "bob"):
        assert age("-d", "-i", name, incident) == data
        assert open_bundle(str(incident), [name]) == unpack_bundle(data)


@needs_age
@pytest.mark.parametrize("form", ["binary", "armored", "pasted"])
async def test_a_bundle_encrypted_by_age_is_decrypted(debug, incident, form):
    key_of("other")
    armor = [] if form == "binary" else ["--armor"]
    content = age("-r", key_of("ann", "utf-8-sig"), *armor, given=incident.read_bytes())
    if form == "pasted":
        content = b"\xef\xbb\xbf\r\n" + content.replace(b"\n", b"\r\n") + b"\r\n"
    incident.write_bytes(content)
    ended = await debug(incident, "--identity", "other", "--identity", "ann", lines=["node.basket"])
    assert ended.out.endswith("[4, 2.5]\n"), ended.err


def test_a_decryption_failure_is_explained_without_leaking_secrets(incident, monkeypatch):
    def why(content, *identities):
        incident.write_bytes(content)
        with pytest.raises(click.ClickException) as refused:
            open_bundle(str(incident), identities)
        assert "HIDDEN" not in refused.value.message
        return refused.value.message

    for_ann = encrypt_bundle(incident.read_bytes(), parse_recipients([key_of("ann")]))
    Path("ann.pub").write_text(key_of("bob"))
    Path("broken").write_text("AGE-SECRET-KEY-1HIDDEN")
    assert why(for_ann) == transcribed("--identity")
    assert why(for_ann, "bob") == transcribed()
    assert why(for_ann[:-9], "ann") == transcribed()
    assert why(for_ann[:60], "ann") == transcribed()
    assert why(for_ann, "ann.pub") == transcribed()
    assert why(for_ann, "broken") == transcribed()
    assert why(for_ann, "AGE-SECRET-KEY-1HIDDEN") == transcribed()
    assert why(b"age-encryption.org/v1\n-> scrypt c2FsdA 63\n", "ann") == transcribed()
    monkeypatch.setitem(sys.modules, "pyrage", None)
    assert why(for_ann, "ann") == transcribed()
