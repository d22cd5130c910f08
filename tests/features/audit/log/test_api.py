"""Tests `/v1/audit`, and which API calls are reported to the audit log."""

from __future__ import annotations

import json

import jsonschema

from node.features import schema
from node.features.audit.log.verification.export_verifier import read_authorities, verify
from tests.formats import sample
from tests.support.nodes.api_server import Served


async def send_request(served: Served, method: str, path: str, body: object = None) -> tuple[int, bytes]:
    async with served.http.request(method, path, json=body) as response:
        return response.status, await response.read()


async def test_records_are_listed_newest_first_page_by_page(served: Served) -> None:
    older, newer = served.tenant, served.tenant.node.new_tenant()
    for each in (older, newer):
        each.request("PUT", f"/v1/kv/{older.name}", {"value": 1})
    path = f"/v1/audit?target={older.name}"
    page = json.loads((await send_request(served, "GET", f"{path}&limit=1"))[1])
    assert [record["tenant"] for record in page["records"]] == [newer.name]
    rest = json.loads((await send_request(served, "GET", f"{path}&cursor={page['cursor']}"))[1])
    assert ([record["tenant"] for record in rest["records"]], rest["cursor"]) == ([older.name], None)
    _, document = await send_request(served, "GET", "/v1/openapi.json")
    schema = {"$ref": "#/components/schemas/AuditPage", "components": json.loads(document)["components"]}
    jsonschema.validate(page, schema)


async def test_an_export_passes_offline_verification(served: Served) -> None:
    [newest] = served.tenant.node.request("GET", "/v1/audit?limit=1")["records"]
    ca = (served.tenant.node.data_dir / "security" / "ca.crt").read_bytes()
    status, content = await send_request(served, "GET", "/v1/audit:export")
    found = verify(content.splitlines(keepends=True), read_authorities(ca))
    assert status == 200
    assert found.last >= newest["number"]  # The node adds records in the background.
    assert served.audited[-1].action == "exportAudit", "who takes all of it with him leaves a record"


async def test_exporting_an_unknown_execution_gives_404_instead_of_a_broken_stream(served: Served) -> None:
    assert (await send_request(served, "GET", "/v1/executions/none/history:export"))[0] == 404


async def test_rejected_writes_are_reported_with_caller_action_and_reason(served: Served) -> None:
    await send_request(served, "POST", "/v1/executions/none/cancel")
    (told,) = served.audited
    assert (told.action, told.target, told.outcome) == ("cancelExecution", "none", "not_found")
    assert told.caller.address == "127.0.0.1"
    assert told.caller.request_id


async def test_a_rejected_call_is_reported_with_its_full_target(served: Served) -> None:
    await send_request(served, "DELETE", "/v1/kv/flags%2Fcheckout")
    assert served.audited[-1].target == "flags/checkout"


async def test_reads_and_calls_that_produced_a_command_are_not_reported(served: Served) -> None:
    await send_request(served, "GET", "/v1/executions/none")
    await send_request(served, "POST", "/v1/workflows:validate", {"nodes": 1})
    await send_request(served, "POST", "/v1/executions", {"workflow": {"nodes": []}})
    await send_request(served, "GET", "/v1/no/such/route")
    assert served.audited == []


async def test_the_routes_of_the_original_server_are_reported_too(served: Served) -> None:
    await send_request(served, "DELETE", "/api/v1/workflow/delete/none")
    (told,) = served.audited
    assert (told.action, told.target, told.outcome) == ("originalDelete", "none", "http_404")


async def test_actions_are_named_after_api_operations(served: Served) -> None:
    _, content = await send_request(served, "GET", "/v1/openapi.json")
    paths = json.loads(content)["paths"].values()
    operations = {operation["operationId"] for methods in paths for operation in methods.values()}
    told = [sample(kind).audit_description() for kind in schema().commands]
    actions = {each.action for each in told if each is not None}
    own = {"joinCluster", "setIdentityIssuer", "deleteClient", "holdCall", "readData", "finishErasure"}
    own |= {"dropAuditRecords", "findAuditRecords", "failAuditArchive", "judgeRelease", "judgeSuggestions"}
    own |= {"changeNodeSettings", "expireApiToken", "auditStreamDown", "keepReportState", "reviewAccess"}
    own |= {
        "executeChangeRequest",
        "removeAuditRecords",
        "adoptPartition",
        "receiveAuditRecords",
        "recordMove",
        "discardTenant",
    }
    own |= {"closeTenant", "openTenant", "releaseTenant", "resumeTenant", "purgeTenant"}
    assert actions - operations <= own, "no call of the API does these"
