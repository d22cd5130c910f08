"""Parses signed workflow files. This is slow for large files, so do it in a thread."""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

import msgspec

from node.api.requests.bodies import WorkflowId, without_lone_surrogates
from node.errors import Problem, RequestInvalid
from node.language.loading.source import (
    SourceInvalid,
    WorkflowSource,
    check_yaml_workflow,
    decode_text,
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
