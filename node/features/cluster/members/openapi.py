"""The OpenAPI response schemas of the cluster routes."""

from __future__ import annotations

from typing import Final, get_args

from node.api.openapi.schema import (
    CLAIMED_BY,
    COUNT,
    COUNT_OR_NULL,
    TAGS,
    TEXT,
    TEXT_OR_NULL,
    TIME,
    TIME_OR_NULL,
    Json,
    object_of,
    ref,
)
from node.cluster.admin import MemberStatus, VoteStatus

_TOKEN: Final = object_of(
    {
        "id": TEXT,
        "role": {"enum": ["voter", "worker", "any"]},
        "created_at": TIME,
        "expires_at": TIME,
        "uses_left": COUNT,
        "note": TEXT,
    }
)

SCHEMAS: Final[dict[str, Json]] = {
    "Cluster": object_of(
        {
            "cluster_id": TEXT,
            "leader_id": TEXT_OR_NULL,
            **dict.fromkeys(("term", "voters", "voters_live", "voters_wanted"), COUNT),
            "losses_survived": {
                "type": "integer",
                "description": "So many voters may be lost now, and the cluster goes on.",
            },
            **dict.fromkeys(("members", "members_up", "commit_index", "applied_index"), COUNT),
            "executions_live": COUNT,
            "executions_without_next_step": {
                **COUNT_OR_NULL,
                "description": "Must be 0. null, as below: not known while nobody leads.",
            },
            **dict.fromkeys(("tasks_queued", "tasks_running"), COUNT_OR_NULL),
            "slots": COUNT,
            "next": {"type": "string", "description": "What is being done about the voters; empty: nothing."},
            "feature_level": {**COUNT, "description": "What all members know may be used. Never falls."},
            "feature_level_max": {**COUNT, "description": "The highest level that a member speaks."},
            "feature_level_held_by": {
                "type": "array",
                "items": TEXT,
                "description": "Members that do not speak it: upgrade them.",
            },
            "trust": {
                "type": "string",
                "description": "What is being replaced of CA and keys, and who holds it up; empty: nothing.",
            },
            "answered_by": {"type": "string", "description": "The id of the node that was asked."},
            "time": {**TIME, "description": "Its clock."},
        }
    ),
    "Member": object_of(
        {
            "id": TEXT,
            "address": {"type": "string", "description": "host:port between nodes."},
            "api_address": TEXT,
            "role": {"enum": ["voter", "worker"]},
            "vote": {"enum": list(get_args(VoteStatus))},
            "status": {
                "enum": list(get_args(MemberStatus)),
                "description": "deaf: alive, but it does not answer on its task link. unknown: nobody leads, and "
                "the node that was asked has not heard of it.",
            },
            "gossip": {"enum": ["alive", "suspect", "dead", "left", "unknown"]},
            "draining": {"type": "boolean"},
            "paused": {"type": "boolean"},
            "paused_by": TEXT,
            "claimed_by": CLAIMED_BY,
            "paused_since": TIME_OR_NULL,
            "paused_reason": TEXT,
            "certificate_expires_at": {
                **TIME_OR_NULL,
                "description": "It is renewed long before. null: not told to this leader yet.",
            },
            "clock_ahead_s": {
                "type": ["number", "null"],
                "description": "Of the median of the voters' clocks; below 0: behind. null: not told to this leader.",
            },
            "has_walls": {
                "type": ["boolean", "null"],
                "description": "It can put Python steps behind walls. null: not told to this leader.",
            },
            "why_no_walls": {"type": "string", "description": "What it lacks for that."},
            "limits": {
                "enum": ["kernel", "watched", None],
                "description": "How steps with `resources` are held to them there. null: it takes none.",
            },
            "why_watched": {
                "type": "string",
                "description": "Why not by the kernel, and what would change it.",
            },
            "offered": {
                "type": ["object", "null"],
                "additionalProperties": {"type": "number"},
                "description": "To such steps: `cpu` in processors, `memory` in bytes, and what is counted.",
            },
            "reserved": {
                "type": ["object", "null"],
                "additionalProperties": {"type": "number"},
                "description": "Of that, by the steps that it has now. null: not told to this leader.",
            },
            "drained": {"type": "boolean"},
            "expected_empty": {
                "anyOf": [ref("ExpectedTime"), {"type": "null"}],
                "description": "Of a node that drains: when its last task ends. null: too little is known of one.",
            },
            "gone_by": {**TIME_OR_NULL, "description": "Of a drain with `within_s`."},
            "version": TEXT,
            "slots": COUNT,
            "running": {**COUNT_OR_NULL, "description": "null: not known while nobody leads."},
            "queues": {
                "type": ["array", "null"],
                "items": TEXT,
                "description": "null: tasks of every queue.",
            },
            "labels": TAGS,
            "joined_at": TIME,
            "lag_entries": {"type": ["integer", "null"], "description": "Log entries behind the leader."},
            "rtt_ms": {"type": ["number", "null"], "description": "From the leader."},
            "detail": TEXT,
            "region": {"type": "string", "description": "Its `--region`; left out if it names none."},
            "witness": {
                "type": "boolean",
                "description": "It votes, runs nothing and does not stay leader; its role is voter. Else left out.",
            },
            "home": {"type": "string", "description": "Its `--home`; left out if it names none."},
        },
        optional=("region", "witness", "home"),
    ),
    "Members": object_of({"members": {"type": "array", "items": ref("Member")}}),
    "Leadership": object_of({"leader_id": TEXT}),
    "TrustState": object_of(
        {
            "trust": {
                "type": "string",
                "description": "What is being replaced, and who holds it up; empty: nothing.",
            }
        }
    ),
    "Leaving": object_of({"leaving": {"type": "string", "description": "The id of the node that leaves."}}),
    "Token": _TOKEN,
    "NewToken": object_of(
        {**_TOKEN["properties"], "text": {"type": "string", "description": "The token; shown only here."}}
    ),
    "Tokens": object_of({"tokens": {"type": "array", "items": ref("Token")}}),
}
