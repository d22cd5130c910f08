"""Tests files that are uploaded through an approval's signed link and stored until the form is complete."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from node.api.responses.problems import ApiError
from node.coordinator.state.executions.approval_request import WAITING
from node.errors import NotFound, RequestInvalid
from node.features.approvals.signed_links import approval_page
from node.features.approvals.signed_links.form import ApprovalFormData, UploadedFormFile
from tests.transcripts import transcribed


@pytest.mark.parametrize("is_browser", [True, False])
async def test_an_expired_upload_must_be_selected_again(
    monkeypatch: pytest.MonkeyPatch, is_browser: bool
) -> None:
    def stored(name: bytes) -> UploadedFormFile:
        reference: Any = SimpleNamespace(hash=name, encoded=lambda: b"\xc0")
        return UploadedFormFile(reference, "scan.pdf", "proof")

    filled = ApprovalFormData(files={"old": stored(b"old"), "new": stored(b"new")})
    view: Any = SimpleNamespace(status=WAITING, form=b"{}", choices=(), link=True, since=1.0, tenant="acme")
    view.__dict__.update(execution_id="e", signal="approval:boss", step="boss", path=())

    async def posted(*_: Any) -> Any:
        return filled, {"approved": True}, {}

    async def ask(question: Any) -> Any:
        raise RequestInvalid("a payload is not stored", code="payload_unknown")

    async def asked(*_: Any) -> Any:
        return view

    async def look(name: bytes, tenant: str) -> None:
        if name == b"old":
            raise NotFound("not stored")

    async def page(call: Any, view: Any, filled: ApprovalFormData, faults: dict[str, str]) -> Any:
        return list(filled.files), faults

    monkeypatch.setattr(approval_page, "_read_submission", posted)
    monkeypatch.setattr(approval_page, "find_approval", asked)
    monkeypatch.setattr(approval_page, "_page", page)
    monkeypatch.setattr(approval_page.pages, "is_for_browser", lambda call: is_browser)
    node = SimpleNamespace(payloads=SimpleNamespace(look=look))
    call: Any = SimpleNamespace(
        call_leader=ask, node=node, parameters={"id": "e", "signal": "boss", "token": "t"}
    )
    if is_browser:
        assert await approval_page.submit_response(call, view) == (["new"], {"old": transcribed()})
    else:
        with pytest.raises(ApiError, check=transcribed("old")):
            await approval_page.submit_response(call, view)
