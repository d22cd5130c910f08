"""`client.templates`: creates and updates workflows from templates.

    assert (await client.templates.test("orders-to-sheet"))["passed"]
    await client.templates.use("orders-to-sheet", workflow_id="nightly-orders", parameters={"database": "shop"})
    await client.templates.update("nightly-orders", choices={"*": "mine"})

A template is named `NAME` or `CATALOGUE/NAME`. Results are the JSON objects of the HTTP API.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any, Final, Literal, TypedDict, Unpack, cast
from urllib.parse import quote

from thaiyyal._generated.templates_calls import TemplateRequests
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.pending import FIRST_WAIT_S
from thaiyyal.models import TERMINAL

JsonObject = Mapping[str, Any]

_ANY_CATALOGUE: Final = "-"
_WAIT_S: Final = 30.0
_RESPONSE_TIMEOUT_S: Final = 60.0  # a node may have to start a process, and run samples
_JSON_KEYS: Final = {"parameters": "answers", "stage": "hold"}  # options that the API names differently


class TemplateFilters(TypedDict, total=False):
    """The filters of a search. `ready` selects the templates whose connections and packages are available."""

    system: str | None
    tag: str | None
    catalogue: str | None
    ready: bool
    limit: int
    cursor: str | None


class TemplateUseOptions(TypedDict, total=False):
    """The options for creating a workflow from a template.

    `dry_run` only reports the result. `hash` requires that the template still has this hash. `if_version` replaces that
    version of an existing workflow. Without it, `use` only creates new workflows.
    """

    parameters: Mapping[str, Any]
    dry_run: bool
    hash: str
    if_version: int
    despite_lacks: bool
    stage: bool
    reason: str


class TemplateUpdateOptions(TemplateUseOptions, total=False):
    """The options for updating a workflow from its template.

    `choices` resolves merge conflicts by key, with `*` as the default. `results` mocks your own steps in the sample
    runs. `force` updates the workflow even if that breaks callers.
    """

    choices: Mapping[str, Literal["mine", "template"]]
    results: Mapping[str, Any]
    despite_samples: bool
    force: bool


class TemplateCalls(TemplateRequests):
    """The methods of `client.templates`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def search(self, words: str = "", **filters: Unpack[TemplateFilters]) -> JsonObject:
        """Return a page of template summaries, best match first."""
        query = {name: str(int(each) if each is True else each) for name, each in filters.items() if each}
        return await self._call("GET", "/v1/templates", query=query | ({"q": words} if words else {}))

    async def get(self, template: str) -> JsonObject:
        """Return a template with its workflow, README, parameters and samples."""
        return await self._call("GET", _path(template))

    async def test(
        self,
        template: str,
        *,
        sample: str | None = None,
        parameters: Mapping[str, Any] | None = None,
        request_approval: bool = True,
    ) -> JsonObject:
        """Test a template on one sample (the first by default), and wait for the result.

        The test run sends nothing to external systems. If it needs approval and `request_approval` is false, it fails
        with `forbidden`.
        """
        body = {
            "sample": sample,
            "answers": dict(parameters or {}),
            "wait_s": FIRST_WAIT_S,
            "asks_others": request_approval,
        }
        found = await self._call(
            "POST", f"{_path(template)}/try", body=body, answer_s=_RESPONSE_TIMEOUT_S + _WAIT_S
        )
        while found["status"] not in TERMINAL:
            path, query = f"/v1/trials/{found['id']}/verdict", {"wait_s": f"{_WAIT_S:g}"}
            found = {**found, **await self._call("GET", path, query=query, answer_s=_WAIT_S)}
        return found

    async def use(
        self, template: str, *, workflow_id: str | None = None, **how: Unpack[TemplateUseOptions]
    ) -> JsonObject:
        """Register a workflow from a template. If the call needed approval, the result has only `registered`."""
        return await self._register(f"{_path(template)}/use", {"id": workflow_id, **how})

    async def update(self, workflow_id: str, **how: Unpack[TemplateUpdateOptions]) -> JsonObject:
        """Merge the changes of a workflow's template into a new version.

        This fails with `conflict` if a merge conflict is unresolved or a sample fails. If the call needed approval, the
        result has only `registered`.
        """
        return await self._register(f"/v1/workflows/{quote(workflow_id, safe='')}/template/update", how)

    async def package_files(self, catalogue: str) -> Sequence[JsonObject]:
        """List the wheels and lock files of a catalogue, each with `file`, `sha256` and `bytes`."""
        found = await self._call("GET", f"/v1/catalogues/{quote(catalogue, safe='')}")
        return cast(Sequence[JsonObject], found["packages"])

    def package_file(self, catalogue: str, file: str) -> AsyncIterator[bytes]:
        """Stream a wheel or lock file of a catalogue in chunks."""
        return self._connection.parts(
            f"/v1/catalogues/{quote(catalogue, safe='')}/packages/{quote(file, safe='')}"
        )

    async def _register(self, path: str, options: JsonObject) -> JsonObject:
        body = {_JSON_KEYS.get(name, name): value for name, value in options.items()}
        found = await self._call("POST", path, body=body, answer_s=_RESPONSE_TIMEOUT_S)
        return found if "registered" in found else {"registered": found}

    async def _call(self, method: str, path: str, **options: Any) -> JsonObject:
        return cast(JsonObject, await self._connection.call(method, path, **options))


def _path(template: str) -> str:
    catalogue, _, name = template.rpartition("/")
    return f"/v1/templates/{quote(catalogue or _ANY_CATALOGUE, safe='')}/{quote(name, safe='')}"
