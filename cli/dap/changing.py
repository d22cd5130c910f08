"""What a variable that is set in an editor means to a replay. Pure."""

from __future__ import annotations

from cli.dap.editor import Refused
from cli.dap.looking import Look
from cli.dap.variables import STEP, Way, with_part
from node.replaying.change import Override
from workflow import codec
from workflow.level2.plan import ITEM
from workflow.values import Value


def override_of(look: Look, way: Way, value: Value) -> Override:
    """That gives the end of this way another value, from the stop on. Raises Refused."""
    stop, name = look.stop, str(way.parts[0])
    if stop.kind == "end":
        raise Refused("no step follows that could see it: step back first")

    def override(what: str, name: str, whole: Value) -> Override:
        try:
            encoded = codec.encode(with_part(whole, way.parts[1:], value))
        except codec.CodecError as error:
            raise Refused(f"the value cannot be passed on: {error}") from None
        return Override(stop.execution, stop.step, stop.place.path, what, name, encoded)  # type: ignore[arg-type]

    if way.scope in ("node", "inputs", "variables"):
        return override(way.scope, name, look.names()[way.scope][name])
    if way.scope != STEP or name == "index":
        raise Refused("what can be changed: `input`, `item`, and what is in `node`, `inputs` and `variables`")
    source = ITEM if name == "item" else look.sources(stop.place)[0]
    return override(*(("item", "") if source == ITEM else ("node", source)), look.own()[name])
