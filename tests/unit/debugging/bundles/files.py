"""Helpers that build debug bundles from recorded executions, and unpack, edit and repack their ZIP files."""

from __future__ import annotations

import io
import json
import zipfile

from node.coordinator.run import commands as c
from node.coordinator.state.executions.execution import encode_execution
from node.coordinator.state.executions.recordings import parts_of
from node.coordinator.state.tables import encode
from node.features.debugging.bundles.format.bundle import DebugBundle
from node.features.debugging.recordings.process.messages import LanguageEnvironment
from node.features.debugging.recordings.source import RecordingSource
from node.language.steps.base import HttpResponse, Settings
from node.worker.settings import language_settings_to_plain
from tests.support.rigs import bundles_rig
from tests.support.rigs.classified_data import flow, step
from tests.unit.debugging.time_travel.scenario import Scenario, ScriptedHttp


def bundle_of(witness, id="x", **more):
    """Return a debug bundle for `id` that includes every execution that `witness` recorded."""
    sources = {
        x.id: RecordingSource(
            encode_execution(x), encode(definition.plan), definition.payload, parts_of(witness.moved[number])
        )
        for number, (x, definition) in witness.latest.items()
    }
    language = LanguageEnvironment(language_settings_to_plain(Settings()) | {"allowed_domains": []}, {}, [])
    return DebugBundle(id=id, sources=sources, language=language, version="0.19.0", made_at=1.8e9, **more)


async def order(**inputs):
    """Run a six-step workflow with a loop, a delay and a retried request."""
    http = ScriptedHttp(charge=[503, {"receipt": "r-7"}])
    retry = {"policy": {"retry": {"max_attempts": 2}}}
    workflow = flow(
        step("basket", "expression", expression="inputs.items"),
        step("each", "for_each"),
        step("price", "expression", expression="item.price * item.count"),
        step("total", "expression", expression="sum(node.each.results) - inputs.voucher"),
        step("pause", "delay", duration="1h"),
        step(
            "charge", "http", retry, method="POST", url=http.url("charge"), body={"sum": "{{ node.total }}"}
        ),
        edges="basket>each each.item>price each.done>total total>pause pause>charge",
        inputs={"items": {"type": "array"}, "voucher": {"type": "number"}, "note": {"default": "grüß"}},
    )
    items = [{"price": 4, "count": 2}, {"price": 2.5, "count": 2}]
    return await Scenario(workflow, http=http).played(**{"items": items, "voucher": 15} | inputs)


def eventful():
    """Return a debug bundle that covers many features.

    It has a child workflow, a loop, a retry, an edited dead letter, a pause, a signal, a function and bytes.
    """
    answers = [503, 503, 200]
    letter = {"policy": {"retry": {"max_attempts": 2}, "on_exhausted": "dead_letter"}}
    workflow = flow(
        step("basket", "expression", expression="inputs.items"),
        step("each", "for_each"),
        step("price", "expression", expression="item * 2"),
        step("stamp", "stamp"),
        step("ship", "sub_workflow", workflow_id="ship", inputs={"sum": "{{ sum(node.each.results) }}"}),
        step("paid", "wait_signal", name="paid"),
        step("charge", "http", letter, method="POST", url="http://127.0.0.1/charge", body="{{ input }}"),
        edges="basket>each each.item>price each.done>stamp stamp>ship ship>paid paid>charge",
    )
    return bundles_rig.bundle_of(
        workflow,
        {"items": [4, 2.5], "$note": "grüß"},
        http=lambda request: HttpResponse(answers.pop(0), {"content-type": "image/png"}, b"\x89PNG\xff"),
        step_types=bundles_rig.step_types_of(stamp=("pure", lambda value: {"big": 10**30, "file": b"text"})),
        children={"ship": flow(step("net", "expression", expression="{euros: inputs.sum / 100}"))},
        script=[
            (10, lambda run: run.operate(c.Pause)),
            (20, lambda run: run.operate(c.Resume)),
            (60, lambda run: run.signal("paid", {"$time": "by a user"})),
            (
                600,
                lambda run: run.do(c.RedriveDeadLettersCommand(run.letters(), bundles_rig.encoded("edited"))),
            ),
        ],
    )


def unzipped(data):
    with zipfile.ZipFile(io.BytesIO(data)) as archive:
        return {name: archive.read(name) for name in archive.namelist()}


def zip_of(files, method=zipfile.ZIP_DEFLATED):
    """Return a ZIP archive of `files`, which is a dict of contents by name or a list of such pairs."""
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w", method) as archive:
        for name, content in files.items() if isinstance(files, dict) else files:
            archive.writestr(name, content)
    return data.getvalue()


def changed(data, name, change):
    """Return the archive after `change` has modified the JSON document of the file `name` in place."""
    files = unzipped(data)
    document = json.loads(files[name])
    change(document)
    return zip_of(files | {name: json.dumps(document)})
