"""Converts a variable that is set in the editor into a replay override. Pure."""

from __future__ import annotations

from cli.debugging.dap.editor import DapRequestError
from cli.debugging.dap.stop_inspector import StopInspector
from cli.debugging.dap.variables import STEP_SCOPE, VariablePath, with_part
from node.features.debugging.replay.change import ValueOverride
from node.language import codec
from node.language.v2.plan import ITEM
from node.language.values import Value


def override_of(inspector: StopInspector, variable: VariablePath, value: Value) -> ValueOverride:
    """Return the override that sets the variable to `value` from this stop on. Raises `DapRequestError`."""
    stop, name = inspector.stop, str(variable.parts[0])
    if stop.kind == "end":
        raise DapRequestError("no later step could read this value: step back first")

    def override(what: str, name: str, whole: Value) -> ValueOverride:
        try:
            encoded = codec.encode(with_part(whole, variable.parts[1:], value))
        except codec.CodecError as error:
            raise DapRequestError(f"the value cannot be passed on: {error}") from None
        return ValueOverride(stop.execution, stop.step, stop.position.path, what, name, encoded)  # type: ignore[arg-type]

    if variable.scope in ("node", "inputs", "variables"):
        return override(variable.scope, name, inspector.named_scopes()[variable.scope][name])
    if variable.scope != STEP_SCOPE or name == "index":
        raise DapRequestError(
            "you can change only `input`, `item`, and the fields of `node`, `inputs` and `variables`"
        )
    if (step := inspector.compensated_step(stop.position)) is not None and name == "input":
        raise DapRequestError(
            f"a compensation's `input` is assembled from other values: change `node.{step}` instead"
        )
    source = ITEM if name == "item" else inspector.sources(stop.position)[0]
    return override(*(("item", "") if source == ITEM else ("node", source)), inspector.step_scope()[name])
