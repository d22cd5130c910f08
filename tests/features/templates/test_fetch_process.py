"""Tests what the fetch process accepts and rejects from an uploaded folder, a web server, and real Git."""

from __future__ import annotations

import json
import stat
import time
import zipfile
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from node.features.templates import git_source
from node.features.templates.fetch_process import run_fetch_job
from node.features.templates.format import index
from node.features.templates.format.index import INDEX, NAMESPACE, SIGNATURE, CatalogueRefused
from node.features.templates.format.packed import CatalogueContents
from node.features.templates.messages import (
    CONTENTS,
    FOLDER,
    CatalogueFetched,
    CatalogueFetchFailed,
    CatalogueFetchJob,
    CatalogueUnchanged,
    FetchConnectDecision,
)
from node.language.steps.base import Settings
from node.worker.http_steps.proxies import NO_PROXIES
from tests.features.templates.catalogue_rig import WHEEL, CatalogueFolder, Server, files_of, serving
from tests.support.system.ssh_keys import Key
from tests.transcripts import Transcribed, transcribed

pytestmark = pytest.mark.shard("access")

WAYS = ("folder", "http", "git")


@pytest.fixture(scope="module")
def keys(tmp_path_factory: pytest.TempPathFactory) -> tuple[Key, Key]:
    folder = tmp_path_factory.mktemp("keys")
    return Key(folder / "team"), Key(folder / "stranger")


class Rig:
    def __init__(self, keeper: CatalogueFolder, server: Server) -> None:
        self.keeper, self.server = keeper, server
        self.files = str(keeper.folder.with_name("fetched"))

    def fetch(self, way: str, *, files: dict[Any, bytes] | None = None, **given: Any) -> Any:
        address = f"{self.server.url}/{'git' if way == 'git' else 'files'}/flows"
        usual = {
            "kind": "folder" if way == "folder" else "",
            "address": address,
            "ref": "",
            "headers": {},
            "key": self.keeper.key.public,
            "proxies": NO_PROXIES,
            "now": time.time(),
            "files": self.files,
        }
        job = CatalogueFetchJob(**usual | given, rules=Settings(allow_http=True, allow_localhost=True))
        if way == "folder":
            with zipfile.ZipFile(job.file(FOLDER), "w", zipfile.ZIP_DEFLATED) as archive:
                for path, content in (self.keeper.files() if files is None else files).items():
                    archive.writestr(path, content)
        elif way == "git" and (not (self.keeper.folder / ".git").exists() or self.keeper.git("status", "-s")):
            self.keeper.commit()
        return run_fetch_job(job, lambda wish: FetchConnectDecision([wish.host]))

    def why(self, way: str, **given: Any) -> str:
        ending = self.fetch(way, **given)
        assert isinstance(ending, CatalogueFetchFailed), ending
        return ending.why

    def contents(self) -> CatalogueContents:
        return msgspec.msgpack.decode(Path(f"{self.files}.{CONTENTS}").read_bytes(), type=CatalogueContents)

    def sign_index(self, **changes: Any) -> None:
        content = json.dumps(json.loads((self.keeper.folder / INDEX).read_bytes()) | changes).encode()
        self.keeper.write(
            {INDEX: content, SIGNATURE: self.keeper.key.sign(content, namespace=NAMESPACE).encode()}
        )


@pytest.fixture
def rig(tmp_path: Path, keys: tuple[Key, Key]) -> Iterator[Rig]:
    with serving(tmp_path) as server:
        yield Rig(CatalogueFolder(tmp_path / "flows", keys[0]), server)


def test_one_catalogue_is_the_same_as_a_folder_at_a_web_server_and_in_git(rig: Rig):
    found = [(rig.fetch(way), rig.contents(), Path(f"{rig.files}.package-0").read_bytes()) for way in WAYS]
    assert [ending.kind for ending, _, _ in found] == list(WAYS)
    assert len({ending.edition for ending, _, _ in found}) == 1
    for _, contents, wheel in found:
        assert contents == found[0][1]
        assert [each.name for each in contents.entries] == ["greeting", "weekly"]
        assert wheel == rig.keeper.files()[WHEEL]


@pytest.mark.parametrize("way", WAYS)
def test_a_changed_file_a_missing_one_and_a_changed_index_are_refused(rig: Rig, way: str):
    rig.keeper.write({"weekly/README.md": b"Another text"})
    assert rig.why(way) == transcribed("weekly/README.md")
    (rig.keeper.folder / "weekly/README.md").unlink()
    assert rig.why(way) == transcribed("weekly/README.md", "catalogue.json")
    rig.keeper.write({INDEX: rig.keeper.files()[INDEX].replace(b'"number": 1', b'"number": 2')})
    assert rig.why(way) == transcribed()


def test_only_the_pinned_key_counts_and_only_in_the_namespace_of_catalogues(rig: Rig, keys: tuple[Key, Key]):
    own, stranger = keys
    content = rig.keeper.files()[INDEX]
    foreign = stranger.sign(content, namespace=NAMESPACE)
    rig.keeper.write({SIGNATURE: foreign.encode()})
    why = rig.why("http").replace(stranger.fingerprint, "<stranger>").replace(own.fingerprint, "<own>")
    assert why == transcribed("<stranger>", "<own>")
    rig.keeper.write({SIGNATURE: own.sign(content, namespace="thaiyyal-workflow").encode()})
    assert rig.why("http") == transcribed()
    rig.keeper.write({SIGNATURE: (foreign + own.sign(content, namespace=NAMESPACE)).encode("utf-8-sig")})
    assert isinstance(rig.fetch("http"), CatalogueFetched)
    (rig.keeper.folder / SIGNATURE).unlink()
    assert rig.why("http") == transcribed()
    (rig.keeper.folder / INDEX).unlink()
    assert rig.why("folder") == transcribed("catalogue.json")


def test_an_old_edition_a_reused_number_and_another_catalogue_are_rejected(rig: Rig):
    first = rig.keeper.files()
    rig.keeper.seal()
    known = rig.fetch("http").edition
    assert rig.why("folder", files=first, known=known) == transcribed("1", "2")
    assert rig.fetch("http", known=known).edition == known
    rig.keeper.write(files_of("third"))
    rig.keeper.seal()
    rig.sign_index(number=2)
    assert rig.why("http", known=known) == transcribed("2")
    rig.sign_index(number=9, name="experiments")
    assert rig.why("http", known=known) == transcribed("experiments")


def test_an_index_is_accepted_until_it_expires(rig: Rig):
    expires_at = rig.fetch("folder").edition.expires_at
    assert expires_at == pytest.approx(time.time() + 90 * 86_400, abs=600)
    assert isinstance(rig.fetch("folder", now=expires_at - 1), CatalogueFetched)
    assert rig.why("folder", now=expires_at) == transcribed()


@pytest.mark.parametrize("way", ["http", "git"])
def test_a_quick_check_fetches_no_files_until_something_changes(rig: Rig, way: str):
    first = rig.fetch(way)
    brief = {"kind": way, "known": first.edition, "known_commit": first.commit, "is_brief": True}
    rig.server.asked.clear()
    assert rig.fetch(way, **brief) == CatalogueUnchanged()
    assert len(rig.server.asked) == 2
    rig.keeper.seal()
    assert rig.fetch(way, **brief).edition.number == 2


def test_git_is_read_at_a_tag_a_branch_or_a_commit(rig: Rig):
    first = rig.keeper.commit()
    rig.keeper.git("tag", "-a", "v1", "-m", "the first")
    rig.keeper.seal()
    second = rig.keeper.commit()
    found = [rig.fetch("git", ref=ref) for ref in ("v1", first, "main", "")]
    assert [(each.commit, each.edition.number) for each in found] == [(first, 1)] * 2 + [(second, 2)] * 2
    assert rig.why("git", ref="v2") == transcribed("v2")
    assert "1" * 40 in rig.why("git", ref="1" * 40)
    assert rig.why("http", kind="git") == transcribed(404)


def test_line_endings_converted_by_git_are_diagnosed_and_indexing_prevents_the_conversion(rig: Rig):
    rig.keeper.write({"greeting/README.md": b"Written\r\non Windows\r\n"})
    rig.keeper.seal()
    rig.keeper.git("init", "-q", "-b", "main")
    rig.keeper.git("config", "core.autocrlf", "true")
    assert isinstance(rig.fetch("git"), CatalogueFetched)
    (rig.keeper.folder / ".gitattributes").unlink()
    rig.keeper.git("rm", "-q", ".gitattributes")
    rig.keeper.git("add", "--renormalize", ".")
    assert rig.why("git") == transcribed("greeting/README.md")
    rig.keeper.write({INDEX: rig.keeper.files()[INDEX].replace(b"\n", b"\r\n")})
    assert rig.why("folder") == transcribed("catalogue.json")


def test_links_and_submodules_are_not_followed(rig: Rig):
    commit = rig.keeper.commit()
    readme = rig.keeper.folder / "weekly/README.md"
    readme.unlink()
    readme.symlink_to("../greeting/README.md")  # the same bytes
    assert rig.why("git") == transcribed("weekly/README.md")
    link = zipfile.ZipInfo("weekly/README.md")
    link.external_attr = stat.S_IFLNK << 16
    assert rig.why("folder", key="", files={link: b"../greeting/README.md"}) == transcribed(
        "weekly/README.md"
    )
    (rig.keeper.folder / "greeting").rename(rig.keeper.folder.with_name("aside"))
    (rig.keeper.folder / "greeting").mkdir()
    rig.keeper.git("rm", "-rq", "--cached", "greeting")
    rig.keeper.git("update-index", "--add", "--cacheinfo", f"160000,{commit},greeting")
    assert rig.why("git") == transcribed("greeting")


@pytest.mark.parametrize(
    ("paths", "why"),
    [
        *(([path], transcribed()) for path in ("../a", "a/../../b", "/a/b", "a\\b/c", "a/.git", "a")),
        (["a/README.md", "a/readme.md"], transcribed()),
        (["orders/a", "Orders/b"], transcribed()),
        (["packages/more/a.whl"], transcribed()),
        ([f"t{number}/a" for number in range(10_001)], transcribed("templates_max")),
    ],
)
def test_a_signed_index_with_invalid_paths_is_rejected_before_any_file_is_requested(
    rig: Rig, paths: list[str], why: Transcribed
):
    rig.sign_index(files=dict.fromkeys(paths, "0" * 64))
    assert rig.why("http", kind="http") == why
    assert [path.rpartition("/")[2] for path, _ in rig.server.asked] == [INDEX, SIGNATURE]


def test_a_file_has_up_to_a_mebibyte_and_wheels_are_counted_apart(rig: Rig, monkeypatch: pytest.MonkeyPatch):
    files = files_of("a") | {"a/big": bytes(1024 * 1024), WHEEL: bytes(3 * 1024 * 1024)}
    monkeypatch.setattr(index, "catalogue_bytes_max", 2 * 1024 * 1024)
    assert rig.fetch("folder", key="", files=files).templates == 1
    assert rig.why("folder", key="", files=files | {"a/big": bytes(1024**2 + 1)}) == transcribed(
        "a/big", "1,048,576"
    )
    assert "catalogue_bytes_max" in rig.why("folder", key="", files=files | {"a/more": files["a/big"]})
    monkeypatch.setattr(index, "wheels_bytes_max", 2 * 1024 * 1024)
    assert "wheels_bytes_max" in rig.why("folder", key="", files=files)
    rig.keeper.write({"weekly/README.md": bytes(1024**2 + 1)})
    assert rig.why("http") == transcribed("weekly/README.md")


def test_a_git_pack_bomb_is_rejected_without_unpacking(rig: Rig, monkeypatch: pytest.MonkeyPatch):
    gigabyte = b"\x80\x80\x80\x80\x04"
    delta = b"\x01" + gigabyte
    for one in (b"\xb0" + gigabyte + zlib.compress(b""), b"\x76" + bytes(20) + zlib.compress(delta)):
        with pytest.raises(CatalogueRefused, match="unpacked_bytes_max"):
            git_source.check_pack_sizes(b"PACK\0\0\0\2\0\0\0\1" + one)
    with pytest.raises(ValueError, check=transcribed()):
        git_source.check_pack_sizes(b"PACK\0\0\0\2\0\0\0\1\x31" + zlib.compress(bytes(10**6)))
    rig.keeper.write({f"zeros/{number}": bytes(1024 * 1024) + bytes([number]) for number in range(8)})
    assert isinstance(rig.fetch("git"), CatalogueFetched)
    monkeypatch.setattr(git_source, "unpacked_bytes_max", 8 * 1024 * 1024)
    assert "unpacked_bytes_max" in rig.why("git")


def test_an_invalid_template_is_left_out_with_its_reason_and_the_others_stay(rig: Rig):
    files = files_of("good", readme="Use `<b>`, 1 < 2, <https://example.com>.\n\n```\n<html>\n```\n")
    files |= files_of("html", readme="Fine.\n\nAnd <img src=x onerror=alert(1)>") | files_of(
        "empty", {"nodes": 7}
    )
    files |= files_of("place", parameters={"to": {"at": "nowhere.to"}}) | files_of("long", title="x" * 201)
    files |= files_of("broken") | {"broken/workflow.json": b"{"} | files_of("half", title="\ud800")
    files |= files_of("odd", {"language": "2", "nodes": [{"id": [], "type": {}, "data": 7}], "edges": [[]]})
    rig.fetch("folder", key="", files=files)
    contents = rig.contents()
    assert "good" in [each.name for each in contents.entries]
    assert contents.left_out.keys() >= {"html", "empty", "place", "long", "broken"}
    assert contents.left_out["html"] == transcribed("3")


def test_a_login_is_sent_to_the_source_and_not_to_where_that_redirects(rig: Rig, tmp_path: Path):
    rig.server.login = "Bearer s3cret"
    assert rig.why("http") == transcribed("401", "catalogue.json")
    with serving(tmp_path) as other:
        rig.server.moved_to = other.url
        for way, path in (("http", "files"), ("git", "git")):
            address = f"{rig.server.url}/moved/{path}/flows"
            assert rig.fetch(way, address=address, headers={"authorization": rig.server.login}).kind == way
        assert {login for _, login in other.asked} == {""}


def test_an_expiry_after_year_9999_is_clamped(rig: Rig):
    rig.sign_index(expires="9999-12-31T23:59:59-23:00")
    assert time.gmtime(rig.fetch("folder").edition.expires_at).tm_year == 9999
