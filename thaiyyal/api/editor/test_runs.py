"""Steps of a workflow tried on real values: `client.trials`.

    trial = await client.trials.run(workflow, "price", execution=last.id)
    assert trial.results["price"] == 119

Values come from `inputs`, then from those that are pinned in the workflow (`_samples`), then from `execution`: an id,
or several, of which the first that has a value counts. In a loop `item` is the number of the element, in nested ones a
list.

    verdict = await client.trials.on_sample(workflow, {"results": {"read": [{"id": 7}]}, "expect": {"rows": 1}})
    assert verdict.passed, verdict.differences
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field, fields
from typing import Any, Final, TypedDict, Unpack, cast
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.payloads import upload_large_fields
from thaiyyal._transport.pending import FIRST_WAIT_S
from thaiyyal.api.executions.starts import Payload, new_idempotency_key, parse_payload
from thaiyyal.models import TERMINAL, Execution, parse_execution

_WAIT_SLICE_S: Final = 30.0


class SampleDataSource(TypedDict, total=False):
    """Where values come from."""

    execution: str | Sequence[str] | None
    item: int | Sequence[int] | None
    inputs: Mapping[str, Any] | None


@dataclass(frozen=True, slots=True)
class StepScope:
    """What an expression of a step sees. `sources`: the steps that feed it; `missing`: those before it without a
    value; `cut`: parts of long values are left out."""

    names: Mapping[str, Any]
    sources: tuple[str, ...]
    missing: tuple[str, ...]
    cut: bool


@dataclass(frozen=True, slots=True)
class ExpressionResult:
    """A `value`, or an `error` with its `position` in the text. `missing`: a value lacks, and the text may be right."""

    value: Any = None
    cut: bool = False
    error: str | None = None
    position: int | None = None
    missing: bool = False


@dataclass(frozen=True, slots=True)
class TestRun:
    """`results`: of the step, if it was reached, and of others that ran; `given`: steps that gave a value without
    running; `took`: milliseconds."""

    id: str
    step: str | None
    status: str
    results: Mapping[str, Any]
    given: tuple[str, ...]
    error: Mapping[str, Any] | None
    took: Mapping[str, float]
    raw: Mapping[str, Any] = field(repr=False, compare=False)


@dataclass(frozen=True, slots=True)
class SampleVerdict:
    """Of a trial on a sample. `differences`: `{place, message, expected, found}`. `steps`: `{id, path, status, value,
    error, attempts, ports, sampled, cut}`, for each round of a loop. `edges`: the places of those that were taken.
    `unused`: steps with a result in the sample that were not reached."""

    id: str | None
    status: str
    passed: bool
    final_output: Any
    error: Mapping[str, Any] | None
    differences: Sequence[Mapping[str, Any]]
    steps: Sequence[Mapping[str, Any]]
    steps_total: int
    edges: Sequence[int]
    unused: Sequence[str]
    raw: Mapping[str, Any] = field(repr=False, compare=False)


def parse_verdict(answer: Mapping[str, Any]) -> SampleVerdict:
    """As the API has it."""
    return SampleVerdict(**{each.name: answer[each.name] for each in fields(SampleVerdict)[:-1]}, raw=answer)


class TestRunCalls:
    """See the module's docstring. Every method raises ApiError and Unreachable, as those of the client."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def look(self, workflow: Payload, step: str, **source: Unpack[SampleDataSource]) -> StepScope:
        """What the step sees. Nothing runs on a worker, and nothing is kept."""
        body = {"workflow": parse_payload(workflow), "step": step, **_without_none(source)}
        response = await self._connection.call("POST", "/v1/trials:look", body=body)
        return StepScope(
            response["names"], tuple(response["from"]), tuple(response["missing"]), response["cut"]
        )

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
        """What an expression, or a text with templates, gives in a field of the step."""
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
        """Run the step; with `up_to` all that leads to it, too; with `to_end` the whole workflow, but for the results
        of `execution` that still stand. `would_write` unless `send` has each step that would; `values_missing`.
        `draft_of`: the steps have the rights of this workflow, if the caller may register it."""
        key = idempotency_key or new_idempotency_key()
        source["inputs"] = await upload_large_fields(self._connection, source.get("inputs"))
        body = {
            "workflow": parse_payload(workflow),
            "step": step,
            "up_to": up_to,
            "to_end": to_end,
            **_without_none(source),
        }
        body |= {"send": list(send), "idempotency_key": key} | ({"draft_of": draft_of} if draft_of else {})
        return parse_execution(await self._connection.call("POST", "/v1/trials", body=body, key=key))

    async def get(self, trial_id: str, *, wait_s: float = 0.0) -> TestRun:
        """As it is now; with `wait_s` at its end or at the end of the wait."""
        query = {"wait_s": f"{min(wait_s, 300.0):.3f}"} if wait_s > 0 else {}
        path = f"/v1/trials/{quote(trial_id, safe='')}"
        response = await self._connection.call("GET", path, query=query, answer_s=wait_s)
        found = {name: response[name] for name in ("id", "step", "status", "results", "error", "took")}
        return TestRun(**found, given=tuple(response["given"]), raw=response)

    async def run(self, workflow: Payload, step: str | None = None, **options: Any) -> TestRun:
        """`start`, and the trial at its end, whatever that is."""
        started = await self.start(workflow, step, **options)
        while (test_run := await self.get(started.id, wait_s=_WAIT_SLICE_S)).status not in TERMINAL:
            pass
        return test_run

    async def on_sample(
        self, workflow: Payload, sample: Mapping[str, Any], *, idempotency_key: str | None = None
    ) -> SampleVerdict:
        """Run the whole workflow with the sample's results for all steps that have an effect, so that nothing is sent;
        and hold its end against what the sample expects."""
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

    async def verdict(self, trial_id: str, *, wait_s: float = 0.0) -> SampleVerdict:
        """Of a trial on a sample. Before its end it has only its `status`."""
        query = {"wait_s": f"{min(wait_s, 300.0):.3f}"} if wait_s > 0 else {}
        path = f"/v1/trials/{quote(trial_id, safe='')}/verdict"
        return parse_verdict(await self._connection.call("GET", path, query=query, answer_s=wait_s))


class SyncTestRuns:
    """`SyncClient.trials`: the methods of `TrialCalls`, blocking."""

    def __init__(self, calls: TestRunCalls, wait: Callable[[Coroutine[Any, Any, Any]], Any]) -> None:
        self._calls = calls
        self._wait = wait

    def look(self, workflow: Payload, step: str, **source: Unpack[SampleDataSource]) -> StepScope:
        """See TrialCalls.look."""
        return cast(StepScope, self._wait(self._calls.look(workflow, step, **source)))

    def evaluate(self, workflow: Payload, step: str, text: str, **options: Any) -> ExpressionResult:
        """See TrialCalls.evaluate."""
        return cast(ExpressionResult, self._wait(self._calls.evaluate(workflow, step, text, **options)))

    def start(self, workflow: Payload, step: str | None = None, **options: Any) -> Execution:
        """See TrialCalls.start."""
        return cast(Execution, self._wait(self._calls.start(workflow, step, **options)))

    def get(self, trial_id: str, *, wait_s: float = 0.0) -> TestRun:
        """See TrialCalls.get."""
        return cast(TestRun, self._wait(self._calls.get(trial_id, wait_s=wait_s)))

    def run(self, workflow: Payload, step: str | None = None, **options: Any) -> TestRun:
        """See TrialCalls.run."""
        return cast(TestRun, self._wait(self._calls.run(workflow, step, **options)))

    def on_sample(self, workflow: Payload, sample: Mapping[str, Any], **options: Any) -> SampleVerdict:
        """See TrialCalls.on_sample."""
        return cast(SampleVerdict, self._wait(self._calls.on_sample(workflow, sample, **options)))

    def verdict(self, trial_id: str, *, wait_s: float = 0.0) -> SampleVerdict:
        """See TrialCalls.verdict."""
        return cast(SampleVerdict, self._wait(self._calls.verdict(trial_id, wait_s=wait_s)))


def _without_none(source: SampleDataSource) -> dict[str, Any]:
    return {name: value for name, value in source.items() if value is not None}
