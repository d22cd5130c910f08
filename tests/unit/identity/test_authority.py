from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from node.errors import RequestInvalid
from node.identity.authority import (
    PEM_BYTES_MAX,
    AuthorityInvalid,
    CertificateAuthority,
    CsrInvalid,
    certificate_node_id,
    check_node_id,
    fingerprint,
    key_hash,
    lacks_service_name,
    make_csr,
    make_key_and_csr,
    read_certificate,
)
from node.identity.node_roles import NodeRole
from tests.transcripts import transcribed

NOW = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.fixture(scope="module")
def authority() -> CertificateAuthority:
    return CertificateAuthority.create("c1", now=NOW)


def test_the_name_comes_from_the_signer_and_not_from_the_request(authority: CertificateAuthority):
    _, csr = make_key_and_csr("somebody-else")
    certificate = read_certificate(authority.sign(csr, "n7", now=NOW))
    assert certificate_node_id(certificate) == "n7"
    assert b"somebody-else" not in certificate.public_bytes(serialization.Encoding.DER)
    certificate.verify_directly_issued_by(read_certificate(authority.ca_cert))


def test_a_request_for_a_certificate_authority_gets_a_node_certificate(authority: CertificateAuthority):
    key = ec.generate_private_key(ec.SECP256R1())
    csr = (
        x509.CertificateSigningRequestBuilder()
        .subject_name(x509.Name([]))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .sign(key, hashes.SHA256())
        .public_bytes(serialization.Encoding.PEM)
    )
    certificate = read_certificate(authority.sign(csr, "n7", now=NOW))
    assert certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca is False
    assert certificate.extensions.get_extension_for_class(x509.KeyUsage).value.key_cert_sign is False


def test_a_certificate_has_the_requested_lifetime_but_never_outlives_its_ca(
    authority: CertificateAuthority,
):
    _, csr = make_key_and_csr("n7")
    end = read_certificate(authority.ca_cert).not_valid_after_utc
    assert read_certificate(authority.sign(csr, "n7", 30, now=NOW)).not_valid_after_utc == NOW + timedelta(
        days=30
    )
    late = end - timedelta(days=10)
    assert read_certificate(authority.sign(csr, "n7", now=late)).not_valid_after_utc == end


def test_a_certificate_is_valid_on_a_machine_whose_clock_is_hours_slow(authority: CertificateAuthority):
    _, csr = make_key_and_csr("n7")
    behind = NOW - timedelta(hours=2)
    assert read_certificate(authority.sign(csr, "n7", now=NOW)).not_valid_before_utc < behind
    assert read_certificate(authority.ca_cert).not_valid_before_utc < behind


def test_a_stored_authority_signs_for_the_same_cluster(authority: CertificateAuthority):
    again = CertificateAuthority.from_pem(authority.ca_cert, authority.key_pem())
    _, csr = make_key_and_csr("n7")
    read_certificate(again.sign(csr, "n7")).verify_directly_issued_by(read_certificate(authority.ca_cert))


def test_the_ca_key_of_another_cluster_is_rejected(authority: CertificateAuthority):
    other = CertificateAuthority.create("c2", now=NOW)
    with pytest.raises(AuthorityInvalid, check=transcribed()):
        CertificateAuthority.from_pem(authority.ca_cert, other.key_pem())


@pytest.mark.parametrize(
    ("cert", "key"), [(b"", None), (None, b""), (b"x" * 20_000, None), (None, b"x" * 20_000)]
)
def test_an_unreadable_ca_is_reported(authority: CertificateAuthority, cert: bytes | None, key: bytes | None):
    with pytest.raises(AuthorityInvalid, check=transcribed()):
        CertificateAuthority.from_pem(
            authority.ca_cert if cert is None else cert, authority.key_pem() if key is None else key
        )


def test_requests_that_cannot_be_signed_are_refused(authority: CertificateAuthority):
    _, csr = make_key_and_csr("n7")
    rsa_key = rsa.generate_private_key(65537, 1024)
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
    foreign = builder.sign(rsa_key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    other_curve = builder.sign(ec.generate_private_key(ec.SECP384R1()), hashes.SHA256())
    der = x509.load_pem_x509_csr(csr).public_bytes(serialization.Encoding.DER)
    forged = x509.load_der_x509_csr(der[:-1] + bytes([der[-1] ^ 1])).public_bytes(serialization.Encoding.PEM)
    wrong = [b"", b"nonsense", csr[:100], foreign, forged, csr + b"\n" * PEM_BYTES_MAX]
    wrong.append(other_curve.public_bytes(serialization.Encoding.PEM))
    for request in wrong:
        with pytest.raises(CsrInvalid):
            authority.sign(request, "n7")


@pytest.mark.parametrize("node_id", ["", " n1", "n1\n", "a/b", "../x", "ü", "x" * 65, ".", "-x"])
def test_invalid_node_ids_are_rejected(authority: CertificateAuthority, node_id: str):
    _, csr = make_key_and_csr("n7")
    with pytest.raises(RequestInvalid, check=transcribed()):
        authority.sign(csr, node_id)


def test_an_id_of_the_maximum_length_is_accepted():
    assert check_node_id("x" * 64) == "x" * 64


def test_the_hash_of_a_key_is_the_same_for_every_request_with_it():
    key, csr = make_key_and_csr("n7")
    other_key, _ = make_key_and_csr("n7")
    assert make_csr(key, "n7") != csr  # ECDSA signatures differ each time
    assert key_hash(make_csr(key, "n7")) == key_hash(csr)
    assert key_hash(make_csr(other_key, "n7")) != key_hash(csr)


def test_a_fingerprint_is_of_exactly_one_certificate(authority: CertificateAuthority):
    der = read_certificate(authority.ca_cert).public_bytes(serialization.Encoding.DER)
    digest = hashes.Hash(hashes.SHA256())
    digest.update(der)
    assert fingerprint(authority.ca_cert) == digest.finalize()
    with pytest.raises(ValueError, check=transcribed("2")):
        fingerprint(authority.ca_cert * 2)


def test_the_repr_does_not_show_the_key(authority: CertificateAuthority):
    assert "PRIVATE" in authority.key_pem().decode()
    assert "key" not in repr(authority).lower()


@pytest.mark.parametrize(
    ("role", "host", "names"),
    [
        (
            "voter",
            "t-0.t.apps.svc.cluster.local",
            ["t-0.t.apps.svc.cluster.local", "t.apps.svc.cluster.local"],
        ),
        ("voter", "t-0.t.apps.svc", ["t-0.t.apps.svc", "t.apps.svc"]),
        ("voter", "t.apps.svc.cluster.local", ["t.apps.svc.cluster.local"]),
        ("voter", "a.b.example.org", ["a.b.example.org"]),
        ("worker", "t-0.t.apps.svc.cluster.local", ["t-0.t.apps.svc.cluster.local"]),
    ],
)
def test_only_voter_pods_get_the_service_name_in_their_certificate(
    authority: CertificateAuthority, role: NodeRole, host: str, names: list[str]
):
    _, csr = make_key_and_csr("n7")
    certificate = read_certificate(authority.sign(csr, "n7", role=role, hosts=[host], now=NOW))
    alt_names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert alt_names.get_values_for_type(x509.DNSName) == names
    assert not lacks_service_name(certificate)
