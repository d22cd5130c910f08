"""Parses signed workflow files, and explains why a signature does not match.

These functions are pure but slow for large files, so call them in a thread.
"""

from __future__ import annotations

import codecs
from collections.abc import Iterator
from contextlib import suppress
from itertools import product
from typing import NamedTuple

import msgspec

from node.api.requests.bodies import WorkflowId, without_lone_surrogates
from node.errors import Problem, RequestInvalid
from node.identity.sshsig import SshSignature
from node.language.loading.source import (
    SourceInvalid,
    WorkflowSource,
    check_yaml_workflow,
    decode_text,
    encoding_of,
    read_source,
)


class SignedWorkflow(NamedTuple):
    """The workflow in a signed file. `payload` is JSON."""

    workflow_id: str
    payload: bytes


def parse_signed_file(file: bytes) -> SignedWorkflow:
    """Parse a file from its bytes alone, because its name is not signed. Raises `RequestInvalid`."""
    try:
        source = check_yaml_workflow(_source_of(decode_text(file)))
    except SourceInvalid as error:
        raise _invalid(f"the signed file: {error}") from None
    if not isinstance(source.value, dict):
        raise _invalid("the signed file is not a workflow: expected a JSON or YAML object")
    id = source.value.get("workflow_id")
    if id in (None, ""):
        raise _invalid(
            "the signed file has no `workflow_id`, so it could be registered as any workflow: add the id "
            "and sign the file again"
        )
    try:
        msgspec.convert(id, WorkflowId)
    except msgspec.ValidationError, UnicodeEncodeError:
        raise _invalid(
            f"the `workflow_id` of the signed file, {repr(id)[:100]}, is invalid: use up to 200 letters, "
            "digits and `-._~:`, and sign the file again"
        ) from None
    return SignedWorkflow(id, without_lone_surrogates(source.json.strip().encode()))


def _source_of(text: str) -> WorkflowSource:
    try:
        return read_source(text)
    except SourceInvalid:
        if text.lstrip().startswith("{"):
            with suppress(SourceInvalid):  # YAML can also start with a brace.
                return read_source(text, "yaml")
        raise


def _invalid(message: str) -> RequestInvalid:
    return RequestInvalid(message, code="workflow_invalid", problems=[Problem("file", message)])


def explain_mismatch(file: bytes, signature: SshSignature) -> str:
    """Return how git, an editor or a shell changed the file after signing, or an empty string if unknown."""
    return next(
        (
            " and ".join(changes)
            for earlier, changes in _earlier_forms(file)
            if signature.is_valid_for(earlier)
        ),
        "",
    )


def _earlier_forms(file: bytes) -> Iterator[tuple[bytes, list[str]]]:
    encoding, bom_length = encoding_of(file)
    try:
        text = file[bom_length:].decode(encoding)
    except UnicodeDecodeError:
        return
    lines = text.replace("\r\n", "\n").replace("\r", "\n")
    ends = {
        lines: "its line endings were LF (git's core.autocrlf changes them; `-text` in .gitattributes "
        "prevents that)",
        lines.replace("\n", "\r\n"): (
            "its line endings were CRLF (git's core.autocrlf changes them; `-text` in .gitattributes "
            "prevents that)"
        ),
    } | {text: ""}
    is_utf8 = encoding == "utf-8"
    codings = {
        (b"", "utf-8"): "it had no byte-order mark" if is_utf8 else "it was UTF-8",
        (codecs.BOM_UTF8, "utf-8"): "it had a byte-order mark"
        if is_utf8
        else "it was UTF-8 with a byte-order mark",
    } | {(file[:bom_length], encoding): ""}
    for (whole, line_end_change), ((bom, name), encoding_change) in product(ends.items(), codings.items()):
        end = "\r\n" if "\r\n" in whole else "\n"
        bare = whole.rstrip("\r\n")
        lasts = dict.fromkeys(
            (bare, bare + end, whole + end), "it had a different number of trailing line breaks"
        )
        for earlier, trailing_change in (lasts | {whole: ""}).items():
            if changes := [each for each in (line_end_change, encoding_change, trailing_change) if each]:
                yield bom + earlier.encode(name), changes
