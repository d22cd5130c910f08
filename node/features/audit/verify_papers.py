"""What the checks of an archive and of a proof have in common: seals, the CAs to trust, and stamps.

`enclosed/FORMAT.md` has the rules, and the order in which they apply. No I/O.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import Any, Final, Literal, NoReturn, TypeVar

import msgspec
from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.hashes import SHA256

from node.features.audit import papers
from node.features.audit.papers import Authority, Sealed, Statement
from node.features.audit.stamp_format import StampInvalid
from node.features.audit.verify_stamp import check_stamp
from node.identity.authority import read_certificate
from node.identity.seals import FORMAT, Seal, SealInvalid, check_seal

Kind = Literal["missing", "doubled", "seal", "moved", "signature", "chain", "records", "stamp", "late"]

PAPER_BYTES_MAX: Final = 1024 * 1024
NUMBER_MAX: Final = 2**63 - 1
LATE_HOURS: Final = 24.0
HASH: Final = re.compile("[0-9a-f]{64}")
NO_TSA_CA: Final = "who made the time stamps: give the time stamp authority's CA certificate with --tsa-ca"
_EARLY_MS_MAX: Final = 5 * 60_000  # clocks differ
_HOUR_MS: Final = 3_600_000
_Paper = TypeVar("_Paper")


class Fault(Exception):
    """An archive or a proof is not what a cluster has written. Who knows `cluster` and `segment` sets them."""

    def __init__(
        self, kind: Kind, problem: str, cluster: str | None = None, segment: int | None = None
    ) -> None:
        super().__init__(kind, problem)  # with these it goes from process to process
        self.kind = kind
        self.problem = problem
        self.cluster = cluster
        self.segment = segment


def json_of(text: str) -> Any:
    """Raises ValueError. Python's own reader, as in `verify.py`: readers differ in what they make of odd JSON."""
    try:
        return json.loads(text, parse_constant=_no_constant)
    except json.JSONDecodeError as error:
        raise ValueError(f"it is no JSON ({error})") from None
    except RecursionError:
        raise ValueError("it is nested too deeply") from None


def _no_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not JSON")


def paper_of(content: bytes) -> Any:
    """The JSON of a file of an archive. Raises ValueError."""
    if len(content) > PAPER_BYTES_MAX:
        raise ValueError("it has more than 1 MiB")
    return json_of(content.decode())


def shaped(value: Any, kind: type[_Paper]) -> _Paper:
    """JSON as one of our types. Raises ValueError."""
    try:
        return msgspec.convert(value, kind)
    except msgspec.ValidationError as error:
        raise ValueError(str(error)) from None


def from_base64(text: str) -> bytes:
    """Raises ValueError for all but the one way to write them."""
    content = base64.b64decode(text)
    if base64.b64encode(content).decode() != text:
        raise ValueError("it is not base64")
    return content


def sealed_of(value: Any) -> Sealed:
    """Of JSON with `segment` and `seal`, if the one is of the other. Raises ValueError."""
    sealed = shaped(value, Sealed)
    segment, head = sealed.segment, sealed.seal.head
    if segment.format != papers.SEGMENT_FORMAT:
        raise ValueError(f"it has the format {segment.format[:40]!r}, which this version does not know")
    numbers = (segment.number, segment.first, segment.last, segment.since, segment.until)
    _check_forms(sealed.seal, numbers, (segment.previous, segment.hash, segment.root))
    if head.chain not in (papers.WHOLE, papers.MISSING, papers.ELSEWHERE):
        raise ValueError(f"it is of {head.chain[:40]!r}, not of a segment")
    if (head.number, head.hash) != (segment.number, segment.digest().hex()):
        raise ValueError("what it says of the segment is not what was sealed: it was changed")
    return sealed


def _check_forms(seal: Seal, numbers: Iterable[int] = (), hashes: Iterable[str] = ()) -> None:
    msgspec.json.encode(seal)  # half a surrogate pair is no text
    head = seal.head
    if head.format != FORMAT:
        raise ValueError(f"its head has the format {head.format[:40]!r}, which this version does not know")
    if not all(0 <= each <= NUMBER_MAX for each in (head.number, head.at, *numbers)):
        raise ValueError("a number in it is below 0 or beyond 63 bits")
    if not all(HASH.fullmatch(each) for each in (head.hash, *hashes)):
        raise ValueError("a hash in it is not 64 lower-case hexadecimal digits")


def check_signed(seal: Seal, trusted: Sequence[x509.Certificate]) -> None:
    """Raises Fault."""
    if not trusted:
        raise Fault("signature", "no CA is known by which to check its seal: give the cluster's with --ca")
    try:
        from_base64(seal.signature)
        check_seal(seal, trusted)
    except SealInvalid as error:
        raise Fault("signature", f"its seal does not hold: {error}") from None
    except (ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType):
        raise Fault(
            "signature", "its seal does not hold: its signature or certificate cannot be read"
        ) from None


def fingerprint_of(certificate: x509.Certificate) -> str:
    """As in the name of its file."""
    return certificate.fingerprint(SHA256()).hex()


def authority_of(value: Any) -> tuple[x509.Certificate, Seal | None] | None:
    """A CA and the word for it; None for JSON that is no such thing, which is no fault."""
    try:
        authority = shaped(value, Authority)
        certificate = read_certificate(authority.certificate.encode())
        if authority.vouched is None:
            certificate.verify_directly_issued_by(certificate)  # nothing else shows it to be undamaged
        else:
            _check_forms(authority.vouched)
        return certificate, authority.vouched
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm, x509.InvalidVersion):
        return None


def trusted_of(
    cluster: str, given: Sequence[x509.Certificate], found: Sequence[tuple[x509.Certificate, Seal | None]]
) -> list[x509.Certificate]:
    """The given CAs, or else those found that nobody vouches for; and all for which these vouch, step by step."""
    trusted = list(given) or [certificate for certificate, vouched in found if vouched is None]
    waiting = {
        index: (certificate, vouched)
        for index, (certificate, vouched) in enumerate(found)
        if vouched is not None
        and (vouched.head.cluster, vouched.head.chain, vouched.head.number, vouched.head.hash)
        == (cluster, papers.AUTHORITY, 0, fingerprint_of(certificate))
    }
    for voucher in trusted:  # grows meanwhile
        for index, (certificate, vouched) in list(waiting.items()):
            try:
                check_signed(vouched, [voucher])
            except Fault:
                continue
            trusted.append(certificate)
            del waiting[index]
    return trusted


def taken_on_trust(cluster: str, found: Sequence[tuple[x509.Certificate, Seal | None]]) -> str:
    """What to say where no CA was given."""
    names = ", ".join(fingerprint_of(certificate) for certificate, vouched in found if vouched is None)
    return f"who signed for cluster {cluster}: give its CA certificate with --ca. Taken on trust: SHA-256 {names}"


def stamped_at(stamp: bytes, segment: Statement, authorities: Sequence[x509.Certificate]) -> int:
    """The time of a segment's stamp, cut to whole seconds. Raises Fault."""
    try:
        token = check_stamp(stamp, segment.digest(), authorities, check_issuer=not authorities)
        at = token.at_ms // 1000 * 1000
    except StampInvalid as error:
        raise Fault("stamp", f"its time stamp does not hold: {error}") from None
    if segment.until - at > _EARLY_MS_MAX:
        raise Fault(
            "stamp",
            f"its time stamp is of {time_text(at)}, before its last record, of {time_text(segment.until)}: "
            "the cluster's clock or the authority's was wrong",
        )
    return at


def lateness(until: int, outside_time: int, late_hours: float) -> Fault | None:
    """Of a segment that ends at `until`."""
    if outside_time - until <= late_hours * _HOUR_MS:
        return None
    return Fault(
        "late",
        f"it ends at {time_text(until)} and has no time stamp before {time_text(outside_time)}: it was written anew, "
        f"or the authority was away. If that is known, --late {-((until - outside_time) // _HOUR_MS)} allows it",
    )


def time_text(at: int) -> str:
    """`2026-03-31 23:00:04 UTC` of milliseconds."""
    try:
        return f"{datetime.fromtimestamp(at // 1000, UTC):%F %T} UTC"
    except (ValueError, OverflowError, OSError):
        return f"{at} ms after 1970"
