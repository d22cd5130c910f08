"""What rules about steps may speak of, and which rules are such. Rules are as Cedar's JSON has them. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

STEP_RESOURCE_TYPES: Final = {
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
            for action, thing in STEP_RESOURCE_TYPES.items()
        ),
    ]
)


def actions_of(policy: Any) -> list[str]:
    """Those that the scope of a rule names; none where it leaves them open."""
    action = policy["action"]
    return [each["id"] for each in ([action["entity"]] if "entity" in action else action.get("entities", ()))]


def is_step_policy(policy: Any) -> bool:
    """Does its scope name an action of steps, or as who asks what only steps are, or are in?"""
    return any(each in STEP_RESOURCE_TYPES for each in actions_of(policy)) or any(
        kind in ("Step", "Workflow", "Tenant") for kind in entity_types_in(policy["principal"])
    )


def entity_types_in(scope: Any) -> list[str]:
    """The types that the `principal` or the `resource` of a scope names."""
    named = [kind for kind, _ in entities_in(scope)]
    return [scope["entity_type"], *named] if "entity_type" in scope else named


def walk_policy_json(value: Any) -> Iterator[Any]:
    """A piece of JSON, and all that is in it."""
    pending = [value]
    while pending:
        part = pending.pop()
        yield part
        pending += part.values() if isinstance(part, dict) else part if isinstance(part, list) else ()


def entities_in(value: Any) -> Iterator[tuple[str, str]]:
    """(type, id) of all that a piece of a rule names."""
    for part in walk_policy_json(value):
        if isinstance(part, dict) and isinstance(part.get("type"), str) and isinstance(part.get("id"), str):
            yield part["type"], part["id"]
