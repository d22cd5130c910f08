"""Tests catalogues on real nodes, through the CLI and the client."""

from __future__ import annotations

import json
import os
import re
import shutil
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from node.identity.master_keys import new_key_text
from tests.features.templates.catalogue_rig import WHEEL, CatalogueFolder, files_of, serving
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.embedded_node import EmbeddedNode, embedded_node, run_cli
from tests.support.system.ssh_keys import Key, ssh_keygen
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal.client import SyncClient
from thaiyyal.errors import ApiError

pytestmark = [pytest.mark.shard("templates"), pytest.mark.timeout(400)]


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EmbeddedNode]:
    folder = tmp_path_factory.mktemp("catalogues")
    (folder / "key").write_text(new_key_text(os.urandom(32)))
    options = ("--slots", "1", "--allow-http", "--encrypt-payloads", "--master-key-file", str(folder / "key"))
    with embedded_node(folder / "n", *options) as running:
        yield running


@pytest.fixture
def keeper(tmp_path: Path) -> CatalogueFolder:
    return CatalogueFolder(tmp_path / "flows", Key(tmp_path / "team"))


def token_of(served: EmbeddedNode, tenant: str, role: str = "author") -> str:
    return str(
        served.request("POST", "/v1/access/tokens", {"name": role, "role": role, "tenant": tenant})["text"]
    )


def get(served: EmbeddedNode, path: str, token: str) -> bytes:
    with urlopen(
        Request(served.address + path, headers={"Authorization": f"Bearer {token}"}), timeout=60
    ) as answer:
        return bytes(answer.read())


def gallery(at: EmbeddedNode, catalogue: str) -> Any:
    cards = at.request("GET", f"/v1/templates?catalogue={catalogue}")["templates"]
    return [at.request("GET", f"/v1/templates/{catalogue}/{each['name']}") for each in cards]


def test_index_and_delete_print_json(served: EmbeddedNode, keeper: CatalogueFolder):
    catalogues, folder = ("templates", "catalogues"), str(keeper.folder)
    indexed = json.loads(run_cli(*catalogues, "index", folder, "--json").stdout)
    assert indexed == {
        "folder": folder,
        "number": 2,
        "templates": 2,
        "expires_at": json.loads(keeper.files()["catalogue.json"])["expires"],
        "signed": False,
        "left_out": {},
    }
    assert run_cli(*catalogues, "create", "brief", folder, "--node", served.address).returncode == 0
    deleted = run_cli(*catalogues, "delete", "brief", "--json", "--node", served.address)
    assert json.loads(deleted.stdout) == {"deleted": "brief"}


def test_ssh_keygen_verifies_a_catalogue_that_the_command_signed(keeper: CatalogueFolder, tmp_path: Path):
    done = run_cli(
        "templates",
        "catalogues",
        "index",
        str(keeper.folder),
        "--sign",
        str(keeper.key.path),
        "--expires",
        "30d",
    )
    assert done.returncode == 0, done.stderr
    assert "number 2, 2 templates" in done.stderr
    (tmp_path / "signers").write_text(f"team {keeper.key.public}")
    verify = ("-Y", "verify", "-f", tmp_path / "signers", "-I", "team", "-n", "thaiyyal-catalogue")
    said = ssh_keygen(
        *verify, "-s", keeper.folder / "catalogue.json.sig", given=keeper.files()["catalogue.json"]
    )
    assert said.startswith(b'Good "thaiyyal-catalogue" signature')


def test_nothing_is_written_if_a_symlink_is_found_or_signing_fails(keeper: CatalogueFolder):
    before = keeper.files()
    done = run_cli(
        "templates",
        "catalogues",
        "index",
        str(keeper.folder),
        "--sign",
        str(keeper.folder / "weekly/README.md"),
    )
    assert (done.returncode, keeper.files()) == (1, before)
    (keeper.folder / "weekly/key").symlink_to(keeper.key.path)
    done = run_cli("templates", "catalogues", "index", str(keeper.folder))
    assert (done.returncode, keeper.files()["catalogue.json"]) == (1, before["catalogue.json"])
    assert done.stderr == transcribed("weekly/key")


def test_each_refusal_is_shown_in_the_list_and_the_gallery_stays(
    served: EmbeddedNode, keeper: CatalogueFolder, tmp_path: Path
):
    folder, first = str(keeper.folder), keeper.files()
    keeper.write(files_of("page", readme="<script>alert(1)</script>"))
    keeper.seal()
    added = run_cli(
        "templates", "catalogues", "create", "team", folder, "--key", str(keeper.key.public_path), node=served
    )
    fingerprint = keeper.key.fingerprint
    assert added.stderr.replace(fingerprint, "<key>") == transcribed(2, "<key>", "page/README.md")
    good = gallery(served, "team")
    assert [(each["name"], each["ready"]) for each in good] == [("greeting", True), ("weekly", False)]
    assert good[0]["signer"]["fingerprint"] == keeper.key.fingerprint

    def is_refused(*values: object) -> None:
        done = run_cli("templates", "catalogues", "refresh", "team", folder, node=served)
        assert done.returncode != 0
        why = next(
            each for each in served.request("GET", "/v1/catalogues")["catalogues"] if each["name"] == "team"
        )["problem"]
        assert re.sub(r"SHA256:[\w+/]+", "<key>", why) == transcribed(*values)
        assert why in " ".join(done.stderr.split())
        assert why in run_cli("templates", "catalogues", "list", node=served).stdout
        assert gallery(served, "team") == good

    keeper.write({"greeting/README.md": b"Changed"})
    is_refused("greeting/README.md")
    keeper.seal(Key(tmp_path / "stranger"))
    is_refused()
    keeper.seal(expires_s=-5)
    is_refused()
    keeper.write(first)
    is_refused(1, 2)
    keeper.write({"greeting/README.md": b"Changed"})
    keeper.seal()
    is_refused(2)
    keeper.seal()
    renewed = json.loads(
        run_cli("templates", "catalogues", "refresh", "team", folder, "--json", node=served).stdout
    )
    assert (renewed["number"], renewed["problem"], gallery(served, "team")[0]["readme"]) == (
        3,
        None,
        "Changed",
    )
    assert "page/README.md" in run_cli("templates", "catalogues", "show", "team", node=served).stdout
    assert run_cli("templates", "catalogues", "delete", "team", node=served).returncode == 0
    assert not served.request("GET", "/v1/templates?q=greet+colleague&tag=people")["total"]
    records = served.request("GET", "/v1/audit?target=team")["records"]
    done = [each["action"] for each in records if each.get("outcome", "done") == "done"]
    assert done == ["removeCatalogue", "refreshCatalogue", "addCatalogue"]


def test_a_node_fetches_with_a_connection_and_only_where_http_steps_may_go(
    served: EmbeddedNode, keeper: CatalogueFolder, tmp_path: Path
):
    keeper.commit()
    with serving(tmp_path) as server, serving(tmp_path) as other, served.client() as client:

        def add(name: str, path: str, **more: Any) -> Any:
            return client.catalogues.add(name, server.url + path, key=keeper.key.public, **more)

        with pytest.raises(ApiError, match="localhost"):
            add("git", "/git/flows.git")
        client.connections.set("forge", {"base_url": server.url, "token": "s3cret-token"}, type="http")
        with pytest.raises(ApiError, check=transcribed("forge", server.place)):
            add("git", "/git/flows.git", connection="forge")
        assert not server.asked
        client.connections.allow("forge", server.place)
        server.login, server.moved_to = "Bearer s3cret-token", other.url
        added = [
            add("git", "/git/flows.git", connection="forge"),
            add("web", "/files/flows/", connection="forge"),
        ]
        assert [(each.kind, each.templates) for each in added] == [("git", 2), ("http", 2)]
        with pytest.raises(ApiError, check=transcribed(other.place)):
            add("moved", "/moved/files/flows", connection="forge")
        with pytest.raises(ApiError, check=transcribed()):
            client.catalogues.add("other", other.url, key=keeper.key.public, connection="forge")
        assert not other.asked
    with served.client() as client:
        with pytest.raises(ApiError, match="connection refused"):
            client.catalogues.refresh("web")
        assert [each["hash"] for each in gallery(served, "web")] == [
            each["hash"] for each in gallery(served, "git")
        ]
        assert "s3cret" not in repr([each.raw for each in client.catalogues.list()]) + served.log_text()
    wheel = get(served, f"/v1/catalogues/git/{WHEEL}", token_of(served, "default", "viewer"))
    assert wheel == keeper.files()[WHEEL]
    assert not list((served.data_dir / "payloads/spool").iterdir())
    assert run_cli("templates", "show", "weekly", node=served).stderr == transcribed("git/weekly, web/weekly")


@pytest.mark.parametrize(
    ("source", "given"),
    [
        ("https://example.com/flows", {"key": None}),
        ("/srv/flows", {}),
        ("file:///srv/flows", {}),
        ("https://me:pw@example.com/flows", {}),
        ("flows", {"files": {"a/b": b""}, "ref": "v1"}),
    ],
)
def test_an_invalid_source_is_rejected_before_anything_is_fetched(
    served: EmbeddedNode, keeper: CatalogueFolder, source: str, given: dict[str, Any]
):
    source = source.replace("example.com", served.address.removeprefix("http://"))
    with served.client() as client, pytest.raises(ApiError, check=transcribed()):
        client.catalogues.add("odd", source, **{"key": keeper.key.public} | given)


def test_a_tenant_sees_its_own_catalogues_and_the_clusters_and_changes_only_its_own(served: EmbeddedNode):
    tokens = [token_of(served, "shop"), token_of(served, "bank", "admin"), token_of(served, "shop", "viewer")]
    shop, bank, viewer = (SyncClient(served.address, token=token) for token in tokens)
    with shop, bank, viewer, served.client() as admin:
        shop.catalogues.add("own", "flows", files=files_of("mango"))
        admin.catalogues.add("shared", "flows", files=files_of("papaya"), cluster=True)
        assert [each.name for each in viewer.catalogues.list()] == ["built-in", "own", "shared"]
        found = [json.loads(get(served, "/v1/templates?q=mango+papaya", token))["total"] for token in tokens]
        assert found == [2, 1, 2]
        assert json.loads(get(served, "/v1/templates/-/papaya", tokens[1]))["catalogue"] == "shared"
        for code, call in (
            ("not_found", lambda: bank.catalogues.get("own")),
            ("not_found", lambda: bank.catalogues.remove("own")),
            ("forbidden", lambda: viewer.catalogues.remove("own")),
            ("forbidden", lambda: bank.catalogues.remove("shared")),
            ("forbidden", lambda: bank.catalogues.refresh("shared", files=files_of("mine"))),
            ("forbidden", lambda: bank.catalogues.add("all", "flows", files=files_of("mine"), cluster=True)),
            ("conflict", lambda: bank.catalogues.add("shared", "flows", files=files_of("mine"))),
            ("conflict", lambda: admin.catalogues.remove("built-in")),
        ):
            with pytest.raises(ApiError, match=f"^{code}"):
                call()


def test_egress_policies_of_a_tenant_restrict_its_catalogue_sources(
    served: EmbeddedNode, keeper: CatalogueFolder, tmp_path: Path
):
    with serving(tmp_path) as server, SyncClient(served.address, tenant="ruled") as client:
        client.connections.set("web", {"base_url": server.url}, type="http")
        client.connections.allow("web", server.place)
        permit = f'permit (principal == Step::"templates:catalogues/yes", action == Action::"connect", resource == Host::"{server.place}");'  # noqa: E501
        client.access.put_rules(f'@id("one")\n{permit}')
        given = {"source": f"{server.url}/files/flows", "key": keeper.key.public, "connection": "web"}
        with pytest.raises(ApiError, check=transcribed("templates:catalogues/no")):
            client.catalogues.add("no", **given)
        assert client.catalogues.add("yes", **given).templates == 2


def test_a_server_that_never_answers_keeps_only_its_own_tenant_waiting(
    served: EmbeddedNode, keeper: CatalogueFolder
):
    def add(name: str) -> str:
        given = {"name": name, "source": f"http://{place}/", "key": keeper.key.public, "connection": "web"}
        request = Request(f"{served.address}/v1/catalogues", json.dumps(given).encode(), as_slow)
        with pytest.raises(HTTPError) as refusal:
            urlopen(request, timeout=120)
        with refusal.value:
            return str(json.load(refusal.value)["code"])

    with ThreadPoolExecutor(5) as pool, socket.create_server(("127.0.0.1", 0)) as mute:
        place = f"127.0.0.1:{mute.getsockname()[1]}"
        with SyncClient(served.address, tenant="slow") as client:
            client.connections.set("web", {"base_url": f"http://{place}"}, type="http")
            client.connections.allow("web", place)
        as_slow = {"Authorization": f"Bearer {token_of(served, 'slow')}", "Content-Type": "application/json"}
        calls = [pool.submit(add, name) for name in "abcde"]
        assert next(as_completed(calls)).result() == "overloaded"
        with SyncClient(served.address, tenant="quick") as client:
            assert client.catalogues.add("own", "flows", files=files_of("mango")).templates == 1
        assert sum(each.done() for each in calls) == 1
    assert {each.result() for each in calls} == {"overloaded", "catalogue_refused"}


@pytest.mark.slow
def test_a_restored_backup_has_the_gallery_and_still_holds_its_payloads(
    keeper: CatalogueFolder, tmp_path: Path
):
    with embedded_node(tmp_path / "old") as old, old.client() as client:
        client.catalogues.add("team", "flows", files=keeper.files(), key=keeper.key.public)
        before = gallery(old, "team")
        assert run_cli("cluster", "backup", str(tmp_path / "backup"), node=old).returncode == 0
    assert (
        run_cli(
            "cluster", "restore", str(tmp_path / "backup"), "--data-dir", str(tmp_path / "new")
        ).returncode
        == 0
    )
    with embedded_node(tmp_path / "new") as new:
        assert gallery(new, "team") == before


@pytest.mark.slow
def test_every_node_shows_the_same_gallery_when_the_source_is_gone_and_the_leader_killed(
    keeper: CatalogueFolder, tmp_path: Path
):
    keeper.commit()
    options = ("--slots", "1", "--allow-http", "--allow-localhost")
    with running_cluster(tmp_path / "cluster", workers=1, options=options) as cluster:

        def row() -> Any:
            return cluster.alive()[0].request("GET", "/v1/catalogues/team")

        with serving(tmp_path) as server, cluster.nodes["v1"].client() as client:
            client.catalogues.add("team", f"{server.url}/git/flows", key=keeper.key.public, every_s=60)
            keeper.write(files_of("third"))
            keeper.seal()
            keeper.commit()
            eventually(lambda: row()["number"] == 2, timeout_s=150, what="the leader's own look", every_s=1)
        shutil.rmtree(keeper.folder)
        leader = cluster.leader()
        before = gallery(leader, "team")
        assert len(before) == 3
        leader.kill()
        eventually(lambda: row()["problem"], timeout_s=180, what="the look of the next leader", every_s=1)
        leader.start()
        for each in cluster.alive():
            assert eventually(lambda at=each: gallery(at, "team"), what="its gallery") == before
        audit = "/v1/audit?action=refreshCatalogue"
        eventually(lambda: cluster.leader().request("GET", audit)["records"], what="the queued audit record")
