"""/v1/executions/{id}/questions: what people do with a question short of answering. The answer is a signal; reading it
is with the list of decisions."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta, Struct

from node.api.asking import QUESTION, question_object
from node.api.bodies import LoopPath, ShortText, encoded
from node.api.idempotency import idempotency_key_of
from node.api.marked_bodies import into_execution
from node.api.openapi.schema import CHANGES, Json
from node.api.problems import invalid_value
from node.api.questions import GetQuestion
from node.api.replies import AnyReply, Reply, as_json
from node.api.router import FOUND, Route
from node.api.server import Call
from node.api.short_ids import execution_id_of
from node.coordinator.state.asked import ASKED_BACK, HANDED_ON, REPLIED
from node.features.asking.questions import Say
from node.rights.permissions import Permission
from workflow.level2.decisions import approver_chars_max

TAG: Final = "decisions"

said_chars_max: Final = 2000
"""Of what somebody says about a question."""

_QUESTION: Final = "/v1/executions/{id}/questions/{step}"
_Said = Annotated[str, Meta(max_length=said_chars_max)]


class HandOnBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`POST /v1/executions/{id}/questions/{step}/hand-on`. `to`: one name, as `approvers` has them."""

    to: Annotated[str, Meta(min_length=1, max_length=approver_chars_max)]
    text: _Said | None = None
    path: LoopPath = []
    key: ShortText | None = None


class SaidBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`POST /v1/executions/{id}/questions/{step}/ask-back`, `/reply`."""

    text: _Said
    path: LoopPath = []
    key: ShortText | None = None


def _saying(action: str, name: str, permission: Permission, body: type[Struct]) -> Route:
    return Route(
        f"POST {_QUESTION}/{action}",
        name,
        permission,
        {200: "Question"},
        body=body,
        marked=into_execution("text"),
        problems=CHANGES,
        thing=FOUND,
        row="executions id",
    )


@_saying("hand-on", "handOnQuestion", Permission.OPERATE, HandOnBody)
async def hand_on(call: Call) -> AnyReply:
    """Let somebody else answer a question that the caller may answer; where several decide, in the caller's place."""
    fields = await call.read(HandOnBody)
    to = fields.to.strip()
    if not to or not to.isprintable():
        raise invalid_value("to", "must be a name as `approvers` has them, such as ann or group:finance")
    return await _say(call, HANDED_ON, to, fields)


@_saying("ask-back", "askBack", Permission.OPERATE, SaidBody)
async def ask_back(call: Call) -> AnyReply:
    """Put a question to whoever has started the execution; the approval stays open."""
    return await _say(call, ASKED_BACK, "", await call.read(SaidBody))


@_saying("reply", "replyToQuestion", Permission.START, SaidBody)
async def reply(call: Call) -> AnyReply:
    """Reply to what the caller, who has started the execution, was asked back."""
    return await _say(call, REPLIED, "", await call.read(SaidBody))


async def _say(call: Call, kind: str, to: str, fields: HandOnBody | SaidBody) -> AnyReply:
    said = (fields.text or "").strip()
    if not said and kind != HANDED_ON:
        raise invalid_value("text", "must not be empty")
    id, path = await execution_id_of(call), tuple(fields.path)
    text, key = encoded(said, "text") if said else None, idempotency_key_of(call, fields.key) or ""
    await call.ask(Say(id, call.parameters["step"], path, kind, to, text, key))
    return Reply(as_json(question_object(await call.ask(GetQuestion(id, call.parameters["step"], path)))))


SCHEMAS: Final[dict[str, Json]] = {"Question": QUESTION}
