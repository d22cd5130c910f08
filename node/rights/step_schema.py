"""What rules about steps may speak of, and which rules are such. Rules are as Cedar's JSON has them. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

STEP_THINGS: Final = {
    "connect": "Host",
    "secret": "Secret",
    "identity": "Audience",
    "write": "Folder",
    "use": "Connection",
}
"""What a step may be permitted to do, and to what."""
STEP_SCHEMA: Final = "\n".join(
    [
        "entity Tenant;",
        "entity Workflow, Secret, Connection in [Tenant];",
        "entity Step in [Workflow];",
        "entity Domain, Audience;",
        "entity Host in [Domain];",
        "entity Folder in [Folder];",
        *(
            f'action "{action}" appliesTo {{ principal: [Step], resource: [{thing}] }};'
            for action, thing in STEP_THINGS.items()
        ),
    ]
)


def actions_of(policy: Any) -> list[str]:
    """Those that the scope of a rule names; none where it leaves them open."""
    action = policy["action"]
    return [each["id"] for each in ([action["entity"]] if "entity" in action else action.get("entities", ()))]


def is_about_steps(policy: Any) -> bool:
    """Does its scope name an action of steps, or as who asks what only steps are, or are in?"""
    return any(each in STEP_THINGS for each in actions_of(policy)) or any(
        kind in ("Step", "Workflow", "Tenant") for kind in kinds_in(policy["principal"])
    )


def kinds_in(scope: Any) -> list[str]:
    """The types that the `principal` or the `resource` of a scope names."""
    named = [kind for kind, _ in entities_in(scope)]
    return [scope["entity_type"], *named] if "entity_type" in scope else named


def parts_of(value: Any) -> Iterator[Any]:
    """A piece of JSON, and all that is in it."""
    left = [value]
    while left:
        part = left.pop()
        yield part
        left += part.values() if isinstance(part, dict) else part if isinstance(part, list) else ()


def entities_in(value: Any) -> Iterator[tuple[str, str]]:
    """(type, id) of all that a piece of a rule names."""
    for part in parts_of(value):
        if isinstance(part, dict) and isinstance(part.get("type"), str) and isinstance(part.get("id"), str):
            yield part["type"], part["id"]
