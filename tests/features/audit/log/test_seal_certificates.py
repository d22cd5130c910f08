"""Tests that a damaged certificate gets the same verdict from `audit verify` and from an archive's `verify.py`."""

from __future__ import annotations

import ssl
from collections.abc import Iterator

import pytest

from node.features.audit.log.enclosed import verify
from node.features.audit.log.verification import common_checks
from node.identity.authority import read_certificate
from node.identity.chain_signatures import SignedHead
from tests.features.audit.log.archives import START_MS, ZEROS, Node

# A damaged byte can make the serial number negative.
pytestmark = pytest.mark.filterwarnings("ignore:Parsed a serial number which wasn't positive")


@pytest.fixture(scope="module")
def node() -> Node:
    """A node whose certificates end with a zero bit, so that DER allows their signatures to leave one bit unused."""
    while True:
        made = Node("n1")
        if not any(ssl.PEM_cert_to_DER_cert(each)[-1] % 2 for each in (made.certificate, made.ca.decode())):
            return made


def with_each_byte_changed(pem: str) -> Iterator[str]:
    der = ssl.PEM_cert_to_DER_cert(pem)
    for at, byte in enumerate(der):
        for bit in (0x01, 0x80):
            yield ssl.DER_cert_to_PEM_cert(der[:at] + bytes([byte ^ bit]) + der[at + 1 :])


def is_accepted(node: Node, certificate: str) -> bool:
    seal = node.seal("audit", 0, ZEROS, START_MS) | {"certificate": certificate}
    try:
        common_checks.check_signed(common_checks.convert_json(seal, SignedHead), [read_certificate(node.ca)])
    except common_checks.AuditVerificationError:
        return False
    return True


def test_a_seal_is_rejected_if_any_byte_of_its_certificate_is_changed(node: Node) -> None:
    assert is_accepted(node, node.certificate)
    assert not [each for each in with_each_byte_changed(node.certificate) if is_accepted(node, each)]


def test_an_archived_ca_is_ignored_if_any_of_its_bytes_is_changed(node: Node) -> None:
    def is_read(certificate: str) -> bool:
        return common_checks.parse_authority({"certificate": certificate, "vouched": None}) is not None

    assert is_read(node.ca.decode())
    assert not [each for each in with_each_byte_changed(node.ca.decode()) if is_read(each)]


@pytest.mark.parametrize("char", ["", "\n", "\x1c", "-", "="])
def test_both_verifiers_read_damaged_pem_text_alike(node: Node, char: str) -> None:
    text, der = node.certificate, ssl.PEM_cert_to_DER_cert(node.certificate)
    for at in (*range(40), *range(len(text) - 40, len(text))):
        for damaged in (text[:at] + char + text[at:], text[:at] + char + text[at + 1 :]):
            try:
                is_intact = verify.first_certificate(damaged) == der
            except ValueError:
                is_intact = False
            assert is_accepted(node, damaged) == is_intact, damaged
