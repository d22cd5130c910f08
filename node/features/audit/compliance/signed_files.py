"""Renders, signs and verifies the files of a report.

`SHA256SUMS` lists the hashes of the content files in the format of `sha256sum -c`. `seal.json` is a signature
(`node/identity/chain_signatures.py`) over the SHA-256 of that list, with the chain name `report`. It states who signed
and when, so it is the only file that differs between two otherwise identical reports.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from hashlib import file_digest, sha256
from pathlib import Path
from typing import Final

import msgspec
from cryptography import x509

from node.features.audit.compliance import csv_report, html_report, oscal
from node.features.audit.compliance.report import ComplianceReport
from node.identity.chain_signatures import (
    ChainSigner,
    HashChainHead,
    SignedHead,
    SignedHeadInvalid,
    verify_signed_head,
)

CHAIN: Final = "report"
SUMS: Final = "SHA256SUMS"
SEAL: Final = "seal.json"
_LINE: Final = re.compile(r"([0-9a-f]{64})  ([a-z]+\.[a-z]+)")
_SMALL_BYTES_MAX: Final = 64 * 1024


def render_report_files(report: ComplianceReport) -> dict[str, str]:
    """Return the content of each file by name, except for `seal.json`."""
    files = {
        "index.html": html_report.render_html(report),
        "oscal.json": _pretty_json(oscal.build_assessment_results(report)),
        "report.json": _pretty_json(report),
        **csv_report.render_csv_files(report),
    }
    sums = [f"{sha256(text.encode()).hexdigest()}  {name}\n" for name, text in sorted(files.items())]
    return {**files, SUMS: "".join(sums)}


def sign_report_files(
    files: Mapping[str, str], signer: ChainSigner, number: int, *, wall: float
) -> dict[str, str]:
    """Return the files with `seal.json` added. `number` is the current position of the audit log."""
    seal = signer.sign(CHAIN, number, sha256(files[SUMS].encode()).digest(), wall=wall)
    return {**files, SEAL: _pretty_json(seal)}


def verify_report_folder(
    folder: Path, authorities: Sequence[x509.Certificate]
) -> tuple[HashChainHead, ComplianceReport, list[str]]:
    """Verify a report folder. Raises `SignedHeadInvalid` or `OSError`.

    Return the signed head (signer and time), the report, and the names of any files that are not part of it.
    """
    try:
        seal = msgspec.json.decode(_read_bounded(folder / SEAL), type=SignedHead)
        verify_signed_head(seal, authorities)
    except (msgspec.MsgspecError, ValueError, OverflowError, RecursionError) as error:
        raise SignedHeadInvalid(f"{SEAL} is not a valid seal: {error}") from None
    sums = _read_bounded(folder / SUMS)
    if seal.head.chain != CHAIN or seal.head.hash != sha256(sums).hexdigest():
        raise SignedHeadInvalid(f"{SUMS} is not the list that was signed")
    hashes = {name: hash for hash, name in _LINE.findall(sums.decode())}
    for name, hash in hashes.items():
        with _require_file(folder / name).open("rb") as file:
            if file_digest(file, "sha256").hexdigest() != hash:
                raise SignedHeadInvalid(f"{name} was changed after it was signed")
    report = msgspec.json.decode((folder / "report.json").read_bytes(), type=ComplianceReport)
    return seal.head, report, sorted({each.name for each in folder.iterdir()} - {*hashes, SUMS, SEAL})


def _require_file(path: Path) -> Path:
    if not path.is_file():
        raise SignedHeadInvalid(f"{path.name} is missing")
    return path


def _read_bounded(path: Path) -> bytes:
    with _require_file(path).open("rb") as file:
        return file.read(_SMALL_BYTES_MAX)


def _pretty_json(document: object) -> str:
    return msgspec.json.format(msgspec.json.encode(document), indent=2).decode() + "\n"
