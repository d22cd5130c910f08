"""Tests the timestamp authority (TSA) client against OpenSSL's TSA."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.x509.oid import ExtendedKeyUsageOID as Purpose
from rfc3161_client import decode_timestamp_response

from node.errors import Unavailable
from node.features.audit.log.enclosed import verify as enclosed
from node.features.audit.log.timestamps.rfc3161 import TimestampInvalid, encode_request, parse_timestamp
from node.features.audit.log.timestamps.tsa_client import fetch_timestamp, validate_tsa_url
from node.features.audit.log.verification.export_verifier import read_authorities
from node.features.audit.log.verification.timestamp_verifier import verify_timestamp
from tests.support.servers.timestamp_authority import TimeAuthority
from tests.transcripts import Transcribed, transcribed

DIGEST = sha256(b"a segment").digest()


@pytest.fixture
def authority(tmp_path: Path) -> Iterator[TimeAuthority]:
    with TimeAuthority(tmp_path) as running:
        yield running


async def refusal(url: str, timeout_s: float = 60) -> str:
    """Return the error message for a URL with secrets in its password, path and query, and check that none leaks."""
    with pytest.raises(Unavailable) as raised:
        await fetch_timestamp(
            url.replace("//", "//ann:hush@") + "/hush?key=hush", DIGEST, timeout_s=timeout_s
        )
    assert "hush" not in str(raised.value)
    assert raised.value.__cause__ is None
    return str(raised.value)


@pytest.mark.parametrize("chain", [False, True])
async def test_openssl_accepts_the_stamp_for_the_digest_and_no_other(
    authority: TimeAuthority, chain: bool
) -> None:
    authority.chain = chain
    before = int(time.time())
    stamp = await fetch_timestamp(authority.url, DIGEST)
    assert before <= stamp.at_ms / 1000 <= time.time()
    assert authority.accepts(stamp.answer, DIGEST)
    assert not authority.accepts(stamp.answer, sha256(DIGEST).digest())
    with pytest.raises(ValueError, match="InvalidSetOrdering") if chain else contextlib.nullcontext():
        assert decode_timestamp_response(stamp.answer).tst_info.message_imprint.message == DIGEST


@pytest.mark.parametrize("at_ms", [1_700_000_000_000, 1_700_000_010_500, 1_700_000_000_007])
def test_a_stamp_of_a_chosen_time_is_as_good_as_one_of_openssl(authority: TimeAuthority, at_ms: int) -> None:
    stamp = authority.stamp_at(DIGEST, at_ms)
    assert authority.accepts(stamp, DIGEST)
    assert parse_timestamp(stamp).at_ms == at_ms


@pytest.mark.parametrize(
    "settings",
    ["ess_cert_id_alg = sha1\ness_cert_id_chain = yes", "signer_digest = sha512\ness_cert_id_alg = sha384"],
)
async def test_authorities_with_other_settings_are_supported(tmp_path: Path, settings: str) -> None:
    with TimeAuthority(tmp_path, key=rsa.generate_private_key(65537, 2048), between=True) as authority:
        with (tmp_path / "tsa.cnf").open("a") as file:
            file.write(
                f"{settings}\ntsa_name = yes\nordering = yes\naccuracy = secs:1\nclock_precision_digits = 6\n"
            )
        stamp = await fetch_timestamp(authority.url, DIGEST)
    for name in ("ca.pem", "chain.pem", "signer.pem"):  # Each of them can be the trust anchor.
        trusted = read_authorities((tmp_path / name).read_bytes())
        assert verify_timestamp(stamp.answer, DIGEST, trusted).at_ms == stamp.at_ms


@pytest.mark.parametrize(
    "unfit",
    [
        {"purposes": ()},
        {"purposes": (Purpose.TIME_STAMPING, Purpose.SERVER_AUTH)},
        {"between": True, "between_is_ca": False},
    ],
)
def test_a_certificate_that_may_not_stamp_is_refused_as_by_openssl(
    tmp_path: Path, unfit: dict[str, Any]
) -> None:
    authority = TimeAuthority(tmp_path, **unfit)
    stamp = authority.stamp_at(DIGEST, 1_700_000_000_000)
    assert not authority.accepts(stamp, DIGEST)
    with pytest.raises(TimestampInvalid, check=transcribed()):
        verify_timestamp(stamp, DIGEST, read_authorities(authority.ca_file.read_bytes()))


def test_another_certificate_for_the_same_key_is_refused(tmp_path: Path) -> None:
    stamp = TimeAuthority(tmp_path).stamp_at(DIGEST, 1_700_000_000_000)
    with pytest.raises(TimestampInvalid, check=transcribed()):
        verify_timestamp(stamp.replace(b"by a long name", b"by a fine name"), DIGEST, ())


async def test_credentials_in_the_url_are_sent_as_basic_auth(authority: TimeAuthority) -> None:
    await fetch_timestamp(authority.url.replace("//", "//ann:hush@"), DIGEST)
    assert authority.authorization == "Basic " + base64.b64encode(b"ann:hush").decode()


@pytest.mark.parametrize(
    ("status", "body", "said"),
    [
        (503, b"", transcribed("503")),
        (301, b"", transcribed()),
        (200, b"", transcribed()),
        (200, b"<html>Log in first</html>", transcribed()),
        (200, bytes(64 * 1024), transcribed()),
        (200, bytes(64 * 1024 + 1), transcribed("64 kB")),
    ],
    ids=lambda each: len(each) if isinstance(each, bytes) else each,
)
async def test_a_response_that_is_not_a_timestamp_is_reported(
    authority: TimeAuthority, status: int, body: bytes, said: Transcribed
) -> None:
    authority.answer = lambda _: (status, body)
    assert await refusal(authority.url) == said


async def test_a_rejection_includes_the_message_of_the_authority(authority: TimeAuthority) -> None:
    authority.answer = lambda _: (200, authority.reply(encode_request(b"short", 1)))
    assert await refusal(authority.url) == transcribed("Bad message digest.")


async def test_a_response_to_another_request_is_rejected(authority: TimeAuthority) -> None:
    authority.answer = lambda request: (200, authority.reply(request.replace(DIGEST, bytes(32))))
    assert await refusal(authority.url) == transcribed()
    authority.answer = lambda _: (200, authority.reply(encode_request(DIGEST, 1)))
    assert "nonce" in await refusal(authority.url)


async def test_a_response_with_a_bad_signature_is_rejected(authority: TimeAuthority) -> None:
    authority.answer = lambda request: (200, authority.reply(request)[:-8] + bytes(8))
    assert await refusal(authority.url) == transcribed()


async def test_an_unavailable_or_slow_authority_is_reported(tmp_path: Path) -> None:
    done = threading.Event()
    with TimeAuthority(tmp_path) as authority:
        authority.away = True
        assert await refusal(authority.url) == transcribed(authority.url.removesuffix("/tsa"))
        authority.away, authority.answer = False, lambda _: (200, bytes(done.wait(60)))
        assert await refusal(authority.url, 0.05) == transcribed("0.05 s")
        done.set()
    assert await refusal(authority.url) == transcribed("Connection")


def test_https_needs_a_trusted_certificate(tmp_path: Path) -> None:
    make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out crt -subj /CN=tsa"
    names = ["-addext", "subjectAltName=IP:127.0.0.1"]
    subprocess.run([*make.split(), *names], cwd=tmp_path, check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "crt", tmp_path / "key")
    # A process reads the variable only once.
    program = "import asyncio, sys; from node.features.audit.log.timestamps.tsa_client import fetch_timestamp as f; "
    program += "asyncio.run(f(sys.argv[1], bytes(32)))"
    with TimeAuthority(tmp_path / "tsa", tls=tls) as authority:
        assert "SSL_CERT_FILE" in asyncio.run(refusal(authority.url))
        command = [sys.executable, "-c", program, authority.url]
        subprocess.run(command, env={"SSL_CERT_FILE": str(tmp_path / "crt")}, check=True)
        assert authority.asked == 1


@pytest.mark.parametrize(
    "url",
    [
        "",
        "tsa.example.org",
        "ftp://a:hush@b",
        "https://",
        "http://a:hush",
        "http://a:0",
        "http://a b",
        "http://[",
    ],
)
def test_an_invalid_url_is_rejected_without_being_echoed(url: str) -> None:
    validate_tsa_url("https://ann:hush@tsa.example.org:8443/a?b=c")
    with pytest.raises(ValueError, check=transcribed()) as raised:
        validate_tsa_url(url)
    assert "hush" not in str(raised.value)


def verdicts(stamp: bytes, ca_file: Path | None, monkeypatch: pytest.MonkeyPatch) -> list[bool]:
    """Return whether `audit verify` and the `verify.py` of an archive accept a time stamp."""
    monkeypatch.setattr(enclosed, "digest_of", lambda _: DIGEST.hex())
    text = ca_file.read_text() if ca_file else ""
    results = []
    for check in (
        lambda: verify_timestamp(stamp, DIGEST, read_authorities(text.encode()) if text else ()),
        lambda: enclosed.check_stamp(stamp, {"until": 0}, enclosed.certificates_in(text)),
    ):
        try:
            results.append(bool(check()))
        except TimestampInvalid, ValueError:
            results.append(False)
    return results


def openssl_stamp(directory: Path, settings: str) -> tuple[TimeAuthority, bytes]:
    """Create an authority with an intermediate CA and these OpenSSL settings, and get one time stamp."""
    authority = TimeAuthority(directory, between=True)
    with (directory / "tsa.cnf").open("a") as file:
        file.write(f"{settings}\ncerts = all.pem\n")
    (directory / "all.pem").write_text((directory / "chain.pem").read_text() + authority.ca_file.read_text())
    return authority, authority.reply(encode_request(DIGEST, 1))


def test_a_stamp_that_names_a_certificate_outside_its_chain_passes_both_verifiers_and_the_documented_commands(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    expired = datetime(2020, 1, 1, tzinfo=UTC), datetime(2024, 1, 1, tzinfo=UTC)
    authority, stranger = (
        TimeAuthority(tmp_path, valid=expired, between=True),
        TimeAuthority(tmp_path / "other"),
    )
    authority.also_named = (bytes(32),)
    stamp = authority.stamp_at(DIGEST, 1_700_000_000_000)
    assert (
        verdicts(stamp, authority.ca_file, monkeypatch) == verdicts(stamp, None, monkeypatch) == [True, True]
    )
    assert verdicts(b"\x31" + stamp[1:], None, monkeypatch) == [False, False]
    assert verdicts(stamp, stranger.ca_file, monkeypatch) == [False, False]
    for old, new in (
        (b"20231114", b"20231115"),
        (b"by a long name", b"by a fine name"),
        (stamp[-8:], bytes(8)),
    ):
        assert verdicts(stamp.replace(old, new), None, monkeypatch) == [False, False]
    assert verdicts(authority.stamp_at(DIGEST, 1_800_000_000_000), None, monkeypatch) == [False, False]

    manual = Path(enclosed.__file__).with_name("FORMAT.md").read_text()
    [commands] = [block for block in manual.split("```") if block.startswith("\nopenssl ts")]
    (tmp_path / "0000000012-9f86d081884c7d65.tsr").write_bytes(stamp)
    for ca_file, is_accepted in ((authority.ca_file, True), (stranger.ca_file, False)):
        script = commands.replace("SECONDS", "1700000000").replace("tsa.pem", str(ca_file))
        done = subprocess.run(["sh", "-ec", script], cwd=tmp_path, capture_output=True, check=False)
        assert (done.returncode == 0) == is_accepted, done.stderr


def test_a_stamp_that_names_its_whole_chain_passes_with_any_trust_anchor(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, stamp = openssl_stamp(tmp_path, "ess_cert_id_alg = sha1\ness_cert_id_chain = yes")
    for ca_file in (tmp_path / "ca.pem", tmp_path / "chain.pem", tmp_path / "signer.pem", None):
        assert verdicts(stamp, ca_file, monkeypatch) == [True, True]
    assert verdicts(stamp.replace(b"by a long name", b"by a fine name"), None, monkeypatch) == [False, False]


def test_both_verifiers_refuse_a_stamp_that_is_signed_with_sha1(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority, stamp = openssl_stamp(tmp_path, "signer_digest = sha1")
    assert authority.accepts(stamp, DIGEST)
    assert verdicts(stamp, authority.ca_file, monkeypatch) == [False, False]


def test_both_verifiers_refuse_an_unknown_hash_of_the_signers_certificate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority, stamp = openssl_stamp(tmp_path, "ess_cert_id_alg = sha224")
    assert verdicts(stamp, authority.ca_file, monkeypatch) == [False, False]


def test_naming_two_certificates_does_not_let_a_server_certificate_sign_stamps(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority = TimeAuthority(tmp_path, purposes=(Purpose.SERVER_AUTH,))
    authority.also_named = (bytes(32),)
    stamp = authority.stamp_at(DIGEST, 1_700_000_000_000)
    for ca_file in (authority.ca_file, None):
        assert verdicts(stamp, ca_file, monkeypatch) == [False, False]
