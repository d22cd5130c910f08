"""A mypy plugin that checks the arguments of `ctx.call` and `ctx.undo` for every kind of step.

    [tool.mypy]
    plugins = ["thaiyyal.mypy"]

The engine supplies a step's `ctx` parameter, but annotations can remove only the first parameter from a signature.
A `connection` is passed by its name, although the step receives an object.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from mypy.nodes import ARG_POS
from mypy.plugin import MethodSigContext, Plugin
from mypy.types import AnyType, CallableType, Instance, NoneType, Type, TypeOfAny, UnionType, get_proper_type

_CALL: Final = "thaiyyal.workflows.context.WorkflowContext.call"
_UNDO: Final = "thaiyyal.workflows.context.WorkflowContext.undo"


class StepCallPlugin(Plugin):
    """Gives a call the parameters of its step, without `ctx`, and with a name for `connection`."""

    def get_method_signature_hook(self, fullname: str) -> Callable[[MethodSigContext], CallableType] | None:
        if fullname not in (_CALL, _UNDO):
            return None
        return lambda hook: _signature(hook, returns_result=fullname == _CALL)


def _signature(hook: MethodSigContext, *, returns_result: bool) -> CallableType:
    step = get_proper_type(hook.api.get_expression_type(hook.args[0][0])) if hook.args[0] else None
    if not isinstance(step, CallableType):
        return hook.default_signature
    result = get_proper_type(step.ret_type)
    if not returns_result:
        result = hook.api.named_generic_type("typing.Awaitable", [NoneType()])
    elif not isinstance(result, Instance) or result.type.fullname != "typing.Coroutine":
        anything = AnyType(TypeOfAny.special_form)
        result = hook.api.named_generic_type("typing.Coroutine", [anything, anything, result])
    types = [
        _connection_name(hook, each) if name == "connection" else each
        for name, each in zip(step.arg_names, step.arg_types, strict=True)
    ]
    given = [index for index, name in enumerate(step.arg_names) if name != "ctx"]
    return step.copy_modified(
        arg_types=[
            hook.api.named_generic_type("builtins.object", []),
            *(types[each] for each in given),
        ],
        arg_kinds=[ARG_POS, *(step.arg_kinds[each] for each in given)],
        arg_names=[None, *(step.arg_names[each] for each in given)],
        ret_type=result,
        definition=None,
    )


def _connection_name(hook: MethodSigContext, declared: Type) -> Type:
    name, proper = hook.api.named_generic_type("builtins.str", []), get_proper_type(declared)
    members = map(get_proper_type, proper.items) if isinstance(proper, UnionType) else ()
    return UnionType([name, NoneType()]) if any(isinstance(each, NoneType) for each in members) else name


def plugin(version: str) -> type[Plugin]:
    """Return the plugin's class. mypy calls this function."""
    return StepCallPlugin
