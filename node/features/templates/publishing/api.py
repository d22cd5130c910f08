"""The routes that build a sample from an execution and find secrets in texts. Handlers import lazily."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta, Struct

from node.api.call import Call
from node.api.requests.short_ids import execution_id_of
from node.api.responses.render import value_json
from node.api.responses.replies import AnyReply, Reply
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.authorization.permissions import Permission
from node.cluster.payloads.offload import offload_if_large
from node.features.templates.publishing.queries import GetExecutionSample
from node.features.templates.publishing.responses import ExecutionSampleView, FoundSecrets

searched_texts_max: Final = 20_000


class FindSecretsBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/secrets:find`: the texts to search."""

    texts: Annotated[list[str], Meta(max_length=searched_texts_max)]


@Route(
    "GET /v1/executions/{id}/sample",
    "getDrawnSample",
    Permission.READ,
    {200: ExecutionSampleView},
    problems=(400, 404, 409, 413, 429, 503),
    resource=CHECKED_ON_LOOKUP,
)
async def get_drawn_sample(call: Call) -> AnyReply:
    """Build a sample from an execution's inputs and the results of its steps with effects.

    Classified values are withheld, even from callers who are allowed to see them.
    """
    call.query()
    encoded = (await call.call_leader(GetExecutionSample(await execution_id_of(call)))).drawn
    return Reply(await offload_if_large(len(encoded), lambda: value_json(encoded) + b"\n"))


@Route(
    "POST /v1/secrets:find",
    "findSecrets",
    Permission.WRITE,
    problems=(400, 408, 413, 415, 422, 429, 503),
    is_secret=True,
    has_secret_body=True,
    is_dry_run=True,
    is_audited=True,
)
async def find_secrets(call: Call, body: FindSecretsBody) -> FoundSecrets:
    """Find the tenant's secrets and secret connection fields in the given texts.

    Only values that the caller may set are searched for, and only complete values match. Each call is recorded in the
    audit log, without the texts.
    """
    from node.features.templates.publishing.secret_search import search_for_secrets

    return await search_for_secrets(call, body.texts)
