"""OpenAPI schemas for access policies, authorization decisions and temporary grants."""

from __future__ import annotations

from typing import Final

from node.api.openapi.schema import COUNT, TEXT, TEXT_OR_NULL, TIME, TIME_OR_NULL, Json, object_of, ref
from node.authorization.permissions import ROLES
from node.authorization.step_schema import STEP_RESOURCE_TYPES

_NOTES: Final[Json] = {
    "type": "array",
    "items": TEXT,
    "description": "For people: what else holds for steps.",
}
_GRANT: Final = object_of(
    {
        "id": TEXT,
        "who": TEXT,
        "role": {"enum": list(ROLES)},
        "workflows": {"type": "array", "items": TEXT, "description": "Only for these; empty: for all."},
        "rules": {
            "type": "array",
            "items": TEXT,
            "description": "After an urgent call: it gives no role, and lets calls go before the agreement of these.",
        },
        "until": TIME,
        "reason": TEXT,
        "made_at": TIME,
        "made_by": TEXT,
        "suspended": {
            "type": "boolean",
            "description": "The grant has no effect until an admin confirms it.",
        },
        "used_at": {
            **TIME_OR_NULL,
            "description": "When whoever has it has last called something, to the minute.",
        },
    }
)
SCHEMAS: Final[dict[str, Json]] = {
    "Rules": object_of(
        {
            "text": TEXT,
            "revision": COUNT,
            "notes": _NOTES,
            "changed_at": TIME_OR_NULL,
            "changed_by": TEXT_OR_NULL,
            "rules": {
                "type": "array",
                "items": object_of(
                    {
                        "id": TEXT,
                        "effect": {"enum": ["permit", "forbid"]},
                        "agree": TEXT_OR_NULL,
                        "urgent_s": {"type": ["number", "null"]},
                        "of_steps": {
                            "type": "array",
                            "items": {"enum": list(STEP_RESOURCE_TYPES)},
                            "description": "The actions of steps that it names; empty: it is about people.",
                        },
                    }
                ),
            },
        }
    ),
    "RulesPlan": object_of(
        {
            "since": {**TIME, "description": "As far back as the audit log was looked at."},
            "calls": COUNT,
            "notes": _NOTES,
            "without_groups": {
                **COUNT,
                "description": "Callers whose groups are not known: judged as if in none.",
            },
            "changes": {
                "type": "array",
                "items": object_of(
                    {
                        "who": TEXT,
                        "operation": TEXT,
                        "thing": TEXT,
                        "before": {"enum": ["yes", "no", "held"]},
                        "after": {"enum": ["yes", "no", "held"]},
                        "rules": {"type": "array", "items": TEXT},
                        "count": COUNT,
                        "last_at": TIME,
                    }
                ),
            },
        }
    ),
    "Rights": object_of(
        {
            "who": TEXT,
            "answer": {"enum": ["yes", "no", "held"], "description": "held: yes, once others have agreed."},
            "rules": {"type": "array", "items": TEXT, "description": "Those that have decided."},
            "permitted_by": {"type": "array", "items": TEXT, "description": "Rules, also if it is held."},
            "max_age_s": {"type": ["integer", "null"], "description": "A login no older than this would do."},
            "signers": {
                "type": ["array", "null"],
                "items": TEXT,
                "description": "Signatures would satisfy one of the rules, which name these.",
            },
            "agree": {"type": "array", "items": TEXT, "description": "Whose agreement is asked for."},
            "problem": TEXT_OR_NULL,
            "role": TEXT,
            "notes": _NOTES,
            "grants": {"type": "array", "items": ref("Grant")},
        }
    ),
    "Grant": _GRANT,
    "Grants": object_of({"grants": {"type": "array", "items": ref("Grant")}}),
}
