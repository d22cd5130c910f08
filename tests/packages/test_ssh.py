"""Tests thaiyyal-ssh against OpenSSH."""

import asyncio
import json
import os
import re
from functools import partial
from pathlib import Path

import asyncssh
import pytest

from tests.packages.failures import connection_test_error, failing
from tests.packages.servers.ssh import SSHD, openssh
from tests.transcripts import transcribed
from tests.waiting import until
from thaiyyal.testing import Context, opened, run_step
from thaiyyal_kit import files
from thaiyyal_ssh import Ssh, delete, list_folder, move, read, run, sftp, write

pytestmark = pytest.mark.skipif(not SSHD.exists(), reason="needs OpenSSH's server")


@pytest.fixture(scope="module")
def server():
    with openssh() as found:
        yield found


@pytest.fixture
async def ssh(server):
    async with opened(Ssh(**server.fields)) as connection:
        yield connection


@pytest.fixture
def step(ssh):
    return partial(run_step, connection=ssh)


def other_key(kind="ssh-ed25519"):
    return asyncssh.generate_private_key(kind).export_public_key().decode()


async def appears(path):
    await until(lambda: path.exists(), every_s=0.02)


async def test_an_unknown_or_changed_host_key_is_refused_and_shown(server):
    for given in (None, other_key()):
        refusal = await connection_test_error(Ssh(**server.fields | {"host_key": given}))
        assert (refusal.field, refusal.message.rpartition(": ")[2]) == ("host_key", server.fields["host_key"])
        assert re.sub(r"SHA256:[\w+/]+", "<fingerprint>", refusal.message.rpartition(": ")[0]) == transcribed(
            "<fingerprint>"
        )
    scanned = f"\ufeff# comment\n{other_key()}[127.0.0.1]:22 {server.fields['host_key']}"
    async with opened(Ssh(**server.fields | {"host_key": scanned})) as ssh:
        assert (await ssh.test()).startswith("OpenSSH")


async def test_connection_errors_name_their_field(server):
    for name, value in (
        ("password", "wrong"),
        ("private_key", "id_rsa"),
        ("host_key", "SHA256:a"),
        ("host_key", other_key("ecdsa-sha2-nistp256")),
    ):
        assert (await connection_test_error(Ssh(**server.fields | {name: value}))).field == name


async def test_an_encrypted_key_works_even_without_line_breaks(server):
    text = server.key.export_private_key(passphrase="opens it", rounds=1, ignore_few_rounds=True).decode()
    fields = server.fields | {"password": None}
    for given in (
        text,
        text.replace("\n", ""),
        text.replace("\n", " "),
        "\ufeff" + text.replace("\n", "\r  "),
    ):
        async with opened(Ssh(**fields, private_key=given, passphrase="opens it")):
            pass
    for wrong in (None, "wrong"):
        assert (
            await connection_test_error(Ssh(**fields, private_key=text, passphrase=wrong))
        ).field == "passphrase"


async def test_ssh_configuration_of_the_host_is_ignored(server, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".ssh").mkdir()
    server.key.write_private_key(tmp_path / ".ssh/id_ed25519")
    (tmp_path / ".ssh/known_hosts").write_text(f"* {server.fields['host_key']}")
    (tmp_path / ".ssh/config").write_text("Port broken")
    for name in ("password", "host_key"):
        assert (await connection_test_error(Ssh(**server.fields | {name: None}))).field == name


async def test_arguments_arrive_as_they_are(step):
    given = [
        "a b",
        "'; echo x; '",
        "$(echo x)`echo y`",
        "",
        "*",
        "-n",
        "%s\\",
        '"',
        "தையல் 1",
        7,
        "two\nlines\n",
    ]
    got = await step(run, command="printf '%s\\0' \"$@\"", arguments=given)
    assert got["stdout"].split("\0")[:-1] == [*map(str, given)]
    for command, argument in (("echo", "a"), ('echo "$1"', "\0"), ('echo "$1"', " " * 40_000)):
        with failing("invalid_data"):
            await step(run, command=command, arguments=[argument])


async def test_a_command_gives_its_status_and_output(step):
    command = "wc -c; printf 'no \\377' >&2; exit 3"
    got = await step(run, command=command, stdin=b"x" * 3_000_000, check=False)
    assert got == {"status": 3, "stdout": "3000000\n", "stderr": "no \\xff"}
    with failing("command_failed", "status 3: no"):
        await step(run, command=command)
    with failing("outcome_unknown", "8 MiB"):
        await step(run, command="head -c 20000000 /dev/zero")
    assert (await step(run, command="true", stdin=b"x" * 5_000_000))["status"] == 0


async def test_more_steps_than_the_server_has_sessions_wait(step):
    await asyncio.gather(*(step(write, "a", path=f"new/deep/{at}") for at in range(20)))
    got = await asyncio.gather(*(step(run, command='echo "$1"', arguments=[at]) for at in range(40)))
    assert [int(each["stdout"]) for each in got] == [*range(40)]


async def test_a_cancelled_command_receives_sigterm(server, step):
    running = asyncio.create_task(step(run, command="trap 'touch told' TERM; sleep 30 & touch begun; wait"))
    await appears(server.home / "begun")
    running.cancel()
    await appears(server.home / "told")


async def test_a_lost_command_is_in_doubt_and_the_next_step_connects_anew(server, ssh, step):
    await step(list_folder)
    running = asyncio.create_task(step(run, command="touch runs; while echo; do sleep 0.1; done"))
    await appears(server.home / "runs")
    (await ssh.link()).abort()
    with failing("outcome_unknown"):
        await running
    assert (await step(read, path="runs"))["file"] == b""


async def test_a_file_is_written_read_moved_and_deleted(server, step):
    await step(write, content := os.urandom(1_000_000), path="out/ä *.pdf")
    for folder in ("out/", "out/."):
        with failing("invalid_data"):
            await step(move, path=folder, to="done/a.pdf")
    await step(move, path="out/ä *.pdf", to="done/a.pdf")
    got = await step(read, path=f"{server.home}/done/a.pdf")
    assert (got["file"], got["file"].type, got["size"]) == (content, "application/pdf", len(content))
    for _ in range(2):
        await step(delete, path="done/a.pdf")
    assert [*(server.home / "out").iterdir(), *(server.home / "done").iterdir()] == []
    (server.home / "closed").touch(0)
    for path, code in (
        ("done/a.pdf", "not_found"),
        ("closed", "permission_denied"),
        ("done", "invalid_data"),
        ("done/../closed", "invalid_data"),
    ):
        with failing(code):
            await step(read, path=path)


async def test_an_interrupted_write_preserves_the_old_file_and_the_retry_cleans_up(
    server, ssh, step, monkeypatch
):
    await step(write, "old", path="kept/a")
    (path := server.home / "kept/a").chmod(0o660)
    whole = sftp._write

    async def half(client, aside, body, mode):
        await whole(client, aside, body[:1], mode)
        (await ssh.link()).abort()

    with monkeypatch.context() as patch, failing("outcome_unknown"):
        patch.setattr(sftp, "_write", half)
        await step(write, "new", path="kept/a", ctx=Context(idempotency_key="k"))
    assert (path.read_text(), len(os.listdir(path.parent))) == ("old", 2)
    assert len((await step(list_folder, path="kept"))["entries"]) == 1
    await step(write, "new", path="kept/a", ctx=Context(idempotency_key="k", attempt=2))
    assert (path.read_text(), os.listdir(path.parent), path.stat().st_mode & 0o777) == ("new", ["a"], 0o660)


def test_a_file_is_not_delivered_again_automatically():
    steps = json.loads((Path(sftp.__file__).parents[1] / "description.json").read_text())["steps"]
    assert not steps["ssh.write"].get("repeatable")


async def test_without_overwrite_only_the_same_content_passes(step):
    for path in ("once", "once", "other"):
        await step(write, "a", path=path, overwrite=False)
    with failing("already_exists"):
        await step(write, "b", path="once", overwrite=False)
    with failing("already_exists"):
        await step(move, path="other", to="once")


async def test_a_server_without_extensions_has_its_file_replaced_too():
    with openssh("-P posix-rename,fsync") as plain:
        async with opened(Ssh(**plain.fields)) as ssh:
            for content in ("old", "new"):
                await run_step(write, content, path="a", connection=ssh)
        assert [each.read_text() for each in plain.home.iterdir()] == ["new"]


async def test_large_files_and_folders_come_in_parts(server, step, monkeypatch):
    monkeypatch.setattr(files, "file_bytes_max", 4)
    (server.home / "many").mkdir()
    for name in ("c.csv", "a.csv", "b.csv", "a.txt", "\udce4.csv"):
        (server.home / "many" / name).write_text("12345")
    first = await step(list_folder, path="many", pattern="*.csv", limit=2)
    rest = await step(list_folder, path="many", pattern="*.csv", limit=2, after=first["next"])
    assert [each["name"] for each in first["entries"] + rest["entries"]] == [
        "\\xe4.csv",
        "a.csv",
        "b.csv",
        "c.csv",
    ]
    assert rest["next"] is None
    with failing("result_too_large"):
        await step(read, path="many/a.csv")
    parts = [
        await step(read, path="many/a.csv", encoding="ascii", limit=4, after=after) for after in (None, 4)
    ]
    assert [(each["text"], each["next"]) for each in parts] == [("1234", 4), ("5", None)]


async def test_a_retry_that_cannot_see_the_file_leaves_the_earlier_attempt_in_doubt(server, step):
    await step(write, "a", path="drop/a")
    again = partial(step, path="drop/a", ctx=Context(attempt=2))
    with failing("already_exists"):
        await again(write, "b", overwrite=False)
    (server.home / "drop").chmod(0)
    with failing("connection_failed", "Permission denied"):
        await again(delete)
