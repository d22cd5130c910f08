"""`client.test_runs`: test runs of single steps or whole workflows.

    test_run = await client.test_runs.run(workflow, "price", execution=last.id)
    assert test_run.results["price"] == 119

Values come from `inputs`, then from the sample data that is pinned in the workflow (`_samples`), and then from
`execution`. That is one id, or a list in which the first execution that has the value wins. In a loop, `item` is the
index of the element, or a list of indexes for nested loops.

    verdict = await client.test_runs.on_sample(workflow, {"results": {"read": [{"id": 7}]}, "expect": {"rows": 1}})
    assert verdict.passed, verdict.differences
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, TypedDict, Unpack
from urllib.parse import quote

from thaiyyal._generated.editor_test_runs import SampleVerdict as SampleVerdict
from thaiyyal._generated.editor_test_runs import StepScope as StepScope
from thaiyyal._generated.editor_test_runs import TestRun as TestRun
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import decode, json_key
from thaiyyal._transport.payloads import upload_large_fields
from thaiyyal._transport.pending import FIRST_WAIT_S
from thaiyyal._transport.receivers import Receivers
from thaiyyal.api.executions.starts import Payload, new_idempotency_key, parse_payload
from thaiyyal.models import TERMINAL, Execution, parse_execution

_WAIT_SLICE_S: Final = 30.0


class SampleDataSource(TypedDict, total=False):
    """The sources of the values that a test run uses."""

    execution: str | Sequence[str] | None
    item: int | Sequence[int] | None
    inputs: Mapping[str, Any] | None


@dataclass(frozen=True, slots=True)
class ExpressionResult:
    """The `value` of an expression, or an `error` with its `position` in the text.

    `missing` means that a value was unavailable, so the expression itself may be correct.
    """

    value: Any = None
    truncated: bool = field(default=False, metadata=json_key("cut"))
    error: str | None = None
    position: int | None = None
    missing: bool = False


def parse_verdict(answer: Mapping[str, Any]) -> SampleVerdict:
    """Build a `SampleVerdict` from its JSON object."""
    return decode(SampleVerdict, answer)


class TestRunCalls:
    """The methods of `client.test_runs`. Each can raise `ApiError` or `Unreachable`."""

    __test__ = False  # Otherwise, pytest tries to collect this class when a test module imports it.

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def scope(self, workflow: Payload, step: str, **source: Unpack[SampleDataSource]) -> StepScope:
        """Return the values that a step can read. Nothing runs on a worker, and nothing is stored."""
        body = {"workflow": parse_payload(workflow), "step": step, **_without_none(source)}
        response = await self._connection.call("POST", "/v1/trials:look", body=body)
        return decode(StepScope, response)

    async def evaluate(
        self,
        workflow: Payload,
        step: str,
        text: str,
        *,
        template: bool = False,
        field: str = "",
        **source: Unpack[SampleDataSource],
    ) -> ExpressionResult:
        """Evaluate an expression, or a template string, as if it were in a field of the step."""
        body = {
            "workflow": parse_payload(workflow),
            "step": step,
            "text": text,
            "field": field,
            **_without_none(source),
        }
        body["kind"] = "template" if template else "expression"
        response = await self._connection.call("POST", "/v1/trials:evaluate", body=body)
        if "error" not in response:
            return ExpressionResult(response["value"], response["cut"])
        error = response["error"]
        return ExpressionResult(error=error["message"], position=error["position"], missing=error["missing"])

    async def start(
        self,
        workflow: Payload,
        step: str | None = None,
        *,
        up_to: bool = False,
        to_end: bool = False,
        send: Sequence[str] = (),
        idempotency_key: str | None = None,
        draft_of: str | None = None,
        **source: Unpack[SampleDataSource],
    ) -> Execution:
        """Start a test run of one step.

        `up_to` also runs all upstream steps. `to_end` runs the whole workflow, and reuses the results of `execution`
        that are still valid. `draft_of` gives the steps the permissions of that workflow, if the caller may register
        it.

        This fails with `would_write` unless `send` lists every step that would write, and with `values_missing` if a
        required value is unavailable.
        """
        key = idempotency_key or new_idempotency_key()
        definition = parse_payload(workflow)
        inputs = await Receivers(self._connection).inputs({**source, "workflow": definition})
        source["inputs"] = await upload_large_fields(self._connection, inputs)
        body = {
            "workflow": definition,
            "step": step,
            "up_to": up_to,
            "to_end": to_end,
            **_without_none(source),
        }
        body |= {"send": list(send), "idempotency_key": key} | ({"draft_of": draft_of} if draft_of else {})
        return parse_execution(await self._connection.call("POST", "/v1/trials", body=body, key=key))

    async def get(self, test_run_id: str, *, wait_s: float = 0.0) -> TestRun:
        """Return a test run. With `wait_s`, first wait up to that long for it to end."""
        query = {"wait_s": f"{min(wait_s, 300.0):.3f}"} if wait_s > 0 else {}
        path = f"/v1/trials/{quote(test_run_id, safe='')}"
        response = await self._connection.call("GET", path, query=query, answer_s=wait_s)
        return decode(TestRun, response)

    async def run(self, workflow: Payload, step: str | None = None, **options: Any) -> TestRun:
        """Start a test run, and return it once it has ended with any status."""
        started = await self.start(workflow, step, **options)
        while (test_run := await self.get(started.id, wait_s=_WAIT_SLICE_S)).status not in TERMINAL:
            pass
        return test_run

    async def on_sample(
        self, workflow: Payload, sample: Mapping[str, Any], *, idempotency_key: str | None = None
    ) -> SampleVerdict:
        """Run a whole workflow on sample data, and compare the outcome with the sample's expectations.

        The sample mocks every step that has an effect, so nothing is sent to external systems.
        """
        key = idempotency_key or new_idempotency_key()
        body = {
            "workflow": parse_payload(workflow),
            "sample": sample,
            "idempotency_key": key,
            "wait_s": FIRST_WAIT_S,
        }
        response = await self._connection.call(
            "POST", "/v1/trials:sample", body=body, key=key, answer_s=_WAIT_SLICE_S
        )
        verdict = parse_verdict(response)
        while verdict.status not in TERMINAL:
            verdict = await self.verdict(response["id"], wait_s=_WAIT_SLICE_S)
        return verdict

    async def verdict(self, test_run_id: str, *, wait_s: float = 0.0) -> SampleVerdict:
        """Return the verdict of a test run on sample data. Until the run ends, only `status` is meaningful."""
        query = {"wait_s": f"{min(wait_s, 300.0):.3f}"} if wait_s > 0 else {}
        path = f"/v1/trials/{quote(test_run_id, safe='')}/verdict"
        return parse_verdict(await self._connection.call("GET", path, query=query, answer_s=wait_s))


def _without_none(source: SampleDataSource) -> dict[str, Any]:
    return {name: value for name, value in source.items() if value is not None}
