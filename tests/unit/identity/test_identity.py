from __future__ import annotations

import json
import logging
import os
import shutil
import stat
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from node.errors import RequestInvalid
from node.identity import identity as identity_module
from node.identity.authority import AuthorityInvalid, CertificateAuthority, key_hash
from node.identity.identity import (
    IdentityDamaged,
    NodeIdentity,
    bootstrap_cluster,
    check_identity,
    forget_pending_keys,
    load_ca_key,
    load_identity,
    pending_key,
    store_ca_key,
    store_identity,
)
from tests.transcripts import transcribed
from tests.unit.identity.certificates import member

Cluster = tuple[Path, NodeIdentity]


class Killed(BaseException):
    """Simulates the death of the process."""


def kill_at(monkeypatch: pytest.MonkeyPatch, step: int) -> list[str]:
    """Raise `Killed` after `step` disk operations. Return a list that collects the names of those that ran."""
    done: list[str] = []

    def counted(name: str, real):
        def call(*arguments, **keywords):
            if len(done) == step:
                raise Killed(name)
            done.append(name)
            return real(*arguments, **keywords)

        return call

    monkeypatch.setattr(identity_module.os, "rename", counted("rename", os.rename))
    monkeypatch.setattr(identity_module.shutil, "rmtree", counted("rmtree", shutil.rmtree))
    monkeypatch.setattr(identity_module, "write_new", counted("write", identity_module.write_new))
    return done


def test_a_new_directory_has_no_identity(tmp_path: Path):
    assert load_identity(tmp_path) is None
    assert load_ca_key(tmp_path) is None


def test_the_identity_of_a_new_cluster_is_loaded_unchanged(tmp_path: Path):
    founded = bootstrap_cluster(tmp_path, node_id="n1")
    assert founded.node_id == "n1"
    assert len(founded.gossip_keys) == 1
    assert load_identity(tmp_path) == founded
    assert bootstrap_cluster(tmp_path, node_id="n1") == founded
    CertificateAuthority.from_pem(founded.ca_cert, load_ca_key(tmp_path) or b"")


def test_two_clusters_have_nothing_in_common(cluster: Cluster, tmp_path: Path):
    other = bootstrap_cluster(tmp_path, node_id="n1")
    assert other.cluster_id != cluster[1].cluster_id
    assert not set(other.gossip_keys) & set(cluster[1].gossip_keys)
    assert other.ca_cert != cluster[1].ca_cert


def test_the_identity_of_another_node_is_not_taken_over(tmp_path: Path):
    bootstrap_cluster(tmp_path, node_id="n1")
    with pytest.raises(IdentityDamaged, check=transcribed("n1", "n2")):
        bootstrap_cluster(tmp_path, node_id="n2")


def test_an_invalid_node_id_creates_no_cluster(tmp_path: Path):
    with pytest.raises(RequestInvalid):
        bootstrap_cluster(tmp_path, node_id="a b")
    assert list(tmp_path.iterdir()) == []


def test_files_are_for_their_owner_alone_whatever_the_umask(tmp_path: Path):
    old = os.umask(0)
    try:
        bootstrap_cluster(tmp_path, node_id="n1")
        pending_key(tmp_path, "n1")
    finally:
        os.umask(old)
    for path in tmp_path.rglob("*"):
        assert stat.S_IMODE(path.stat().st_mode) == (0o700 if path.is_dir() else 0o600), path


def test_secrets_are_never_readable_by_others_not_even_for_a_moment(tmp_path: Path, monkeypatch):
    modes: list[int] = []
    real = os.fsync

    def seen(descriptor: int) -> None:
        modes.append(stat.S_IMODE(os.fstat(descriptor).st_mode) & 0o077)
        real(descriptor)

    tmp_path.chmod(0o700)
    monkeypatch.setattr(identity_module.os, "fsync", seen)
    monkeypatch.setattr(identity_module.os, "chmod", None)
    bootstrap_cluster(tmp_path, node_id="n1")
    assert len(modes) > 6
    assert set(modes) == {0}


def test_a_secret_file_that_others_can_read_is_warned_about(tmp_path: Path, caplog: pytest.LogCaptureFixture):
    bootstrap_cluster(tmp_path, node_id="n1")
    load_identity(tmp_path)
    assert not [r for r in caplog.records if r.levelno >= logging.WARNING]
    (tmp_path / "security" / "node.key").chmod(0o640)
    load_identity(tmp_path)
    (warning,) = [r for r in caplog.records if r.levelno >= logging.WARNING]
    assert warning.__dict__["path"].endswith("node.key")
    assert warning.__dict__["mode"] == "640"


@pytest.mark.parametrize(("days_left", "level"), [(9, None), (2, logging.WARNING), (-2, logging.WARNING)])
def test_a_certificate_that_expires_soon_loads_with_a_warning(
    cluster: Cluster, tmp_path: Path, caplog: pytest.LogCaptureFixture, days_left: int, level: int | None
):
    issued = datetime.now(UTC) - timedelta(days=20)
    store_identity(tmp_path, member(cluster, "n2", days=days_left + 20, now=issued))
    assert load_identity(tmp_path) is not None
    assert [r.levelno for r in caplog.records] == ([] if level is None else [level])


def test_no_repr_shows_a_secret(cluster: Cluster):
    identity = cluster[1]
    assert "PRIVATE" not in repr(identity)
    assert repr(identity.gossip_keys[0])[3:12] not in repr(identity)
    assert identity.node_id in repr(identity)


@pytest.mark.parametrize("name", ["cluster.json", "ca.crt", "node.crt", "node.key", "gossip.keys"])
@pytest.mark.parametrize("damage", ["missing", "empty", "garbage", "huge", "cut"])
def test_a_damaged_file_is_named_with_recovery_advice(
    cluster: Cluster, tmp_path: Path, name: str, damage: str
):
    shutil.copytree(cluster[0] / "security", tmp_path / "security")
    path = tmp_path / "security" / name
    content = path.read_bytes()
    if damage == "missing":
        path.unlink()
    else:
        broken = {"empty": b"", "garbage": b"\xff\x00nonsense", "huge": b"a" * 100_000, "cut": content[:20]}
        path.write_bytes(broken[damage])
    with pytest.raises(IdentityDamaged, check=transcribed()) as refused:
        load_identity(tmp_path)
    assert name in str(refused.value) or name == "cluster.json"
    assert "PRIVATE" not in str(refused.value)


def test_parts_of_different_identities_do_not_pass_as_one(cluster: Cluster, tmp_path: Path):
    n2, n3 = member(cluster, "n2"), member(cluster, "n3")
    other = bootstrap_cluster(tmp_path, node_id="n2")
    check_identity(n2)
    wrong = [
        (transcribed(), replace(n2, node_key=n3.node_key)),
        (transcribed("n2"), replace(n2, node_id="n3")),
        (transcribed(), replace(n2, ca_cert=other.ca_cert)),
        (transcribed(0), replace(n2, gossip_keys=())),
        (transcribed(9), replace(n2, gossip_keys=n2.gossip_keys * 9)),
        (transcribed(32), replace(n2, gossip_keys=(b"short",))),
    ]
    for message, identity in wrong:
        with pytest.raises(ValueError, check=message):
            check_identity(identity)
        with pytest.raises(ValueError, check=message):
            store_identity(tmp_path / "x", identity)


def test_cluster_creation_survives_a_crash_at_any_point(tmp_path: Path, monkeypatch):
    for step in range(100):
        directory = tmp_path / str(step)
        directory.mkdir()
        with monkeypatch.context() as patch:
            done = kill_at(patch, step)
            try:
                bootstrap_cluster(directory, node_id="n1")
            except Killed:
                killed = True
            else:
                killed = False
        before = load_identity(directory)
        after = bootstrap_cluster(directory, node_id="n1")
        assert before in (None, after)
        assert load_ca_key(directory) is not None
        assert sorted(p.name for p in directory.iterdir()) == ["security"]
        if not killed:
            assert done.count("write") == 6
            return
    raise AssertionError("founding never ended")


def test_a_replacement_that_is_killed_anywhere_leaves_the_old_or_the_new(
    cluster: Cluster, tmp_path: Path, monkeypatch
):
    old = cluster[1]
    new = replace(old, gossip_keys=(b"n" * 32, *old.gossip_keys))
    seen = set()
    for step in range(100):
        directory = tmp_path / str(step)
        shutil.copytree(cluster[0], directory)
        with monkeypatch.context() as patch:
            kill_at(patch, step)
            try:
                store_identity(directory, new)
            except Killed:
                killed = True
            else:
                killed = False
        found = load_identity(directory)
        assert found in (old, new)
        assert load_ca_key(directory) is not None
        seen.add(found == new)
        if not killed:
            assert found == new
            assert sorted(p.name for p in directory.iterdir()) == ["security"]
            break
        store_identity(directory, new)
        assert load_identity(directory) == new
    assert seen == {True, False}


def test_a_ca_key_that_came_later_stays_through_a_replacement(cluster: Cluster, tmp_path: Path):
    key = load_ca_key(cluster[0])
    assert key is not None
    store_identity(tmp_path, member(cluster, "n2"))
    assert load_ca_key(tmp_path) is None
    store_ca_key(tmp_path, key)
    store_ca_key(tmp_path, key)
    store_identity(tmp_path, member(cluster, "n2"))
    assert load_ca_key(tmp_path) == key


def test_a_ca_key_of_another_cluster_is_not_stored(cluster: Cluster, tmp_path: Path):
    store_identity(tmp_path, member(cluster, "n2"))
    with pytest.raises(AuthorityInvalid):
        store_ca_key(tmp_path, CertificateAuthority.create("other").key_pem())
    assert load_ca_key(tmp_path) is None


def test_a_damaged_ca_key_is_reported(cluster: Cluster, tmp_path: Path):
    shutil.copytree(cluster[0] / "security", tmp_path / "security")
    (tmp_path / "security" / "ca.key").write_bytes(b"nonsense")
    with pytest.raises(IdentityDamaged, check=transcribed("ca.key")):
        load_ca_key(tmp_path)


def test_the_file_format_is_the_documented_one(cluster: Cluster):
    directory = cluster[0] / "security"
    assert json.loads((directory / "cluster.json").read_text()) == {
        "cluster_id": cluster[1].cluster_id,
        "node_id": "n1",
    }
    assert (directory / "gossip.keys").read_bytes().count(b"\n") == 1


def test_join_attempts_reuse_the_same_key(tmp_path: Path):
    key, csr = pending_key(tmp_path, "n2")
    again, other_csr = pending_key(tmp_path, "n2")
    assert again == key
    assert key_hash(other_csr) == key_hash(csr)
    assert pending_key(tmp_path, "n3")[0] != key
    forget_pending_keys(tmp_path)
    assert list(tmp_path.iterdir()) == []
    assert pending_key(tmp_path, "n2")[0] != key


def test_a_pending_key_is_removed_once_the_identity_is_stored(cluster: Cluster, tmp_path: Path):
    pending_key(tmp_path, "n2")
    store_identity(tmp_path, member(cluster, "n2"))
    load_identity(tmp_path)
    assert sorted(p.name for p in tmp_path.iterdir()) == ["security"]


def test_a_pending_key_that_is_damaged_is_replaced(tmp_path: Path):
    key, _ = pending_key(tmp_path, "n2")
    (tmp_path / "security.joining" / "n2.key").write_bytes(key[:50])
    assert pending_key(tmp_path, "n2")[0] != key


def test_making_a_pending_key_can_be_killed_anywhere(tmp_path: Path, monkeypatch):
    for step in range(3):
        with monkeypatch.context() as patch:
            kill_at(patch, step)
            try:
                pending_key(tmp_path, "n2")
            except Killed:
                continue
    assert pending_key(tmp_path, "n2") is not None
