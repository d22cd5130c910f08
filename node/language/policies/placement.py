"""Represents a policy's `region` and `prefer` as labels in the plan.

A policy without them is therefore encoded exactly as in older releases.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from typing import Any, Final

from node.language.policies.regions import REGION

PREFER: Final = "prefer:"
"""The name prefix of a label that is preferred but not required."""
PREFERRED: Final = PREFER + REGION
"""The label for `prefer`. Its value lists the regions in order, separated by commas."""
FIELD_LABELS: Final = {REGION: "region", PREFERRED: "prefer"}
"""The reserved labels, each with the policy field that it represents."""
FIELDS: Final = tuple(FIELD_LABELS.values())


def without_region_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Return the labels without those that represent `region` and `prefer`."""
    return {name: value for name, value in labels.items() if name not in FIELD_LABELS}


def to_policy_fields(labels: Mapping[str, str]) -> dict[str, Any]:
    """Return the policy fields that produce these labels. The API shows required labels in this form."""
    fields: dict[str, Any] = {"labels": without_region_labels(labels)}
    if REGION in labels:
        fields["region"] = labels[REGION]
    elif PREFERRED in labels:
        fields["prefer"] = labels[PREFERRED].split(",")
    return fields


def describe_placement(required: Mapping[str, str], between: str = ",") -> str:
    """Return a suffix for "a node" or "the queue", such as ` with zone=a in region us-east`, or ""."""
    labels = between.join(
        f"{name}={value}" for name, value in sorted(without_region_labels(required).items())
    )
    return (f" with {labels}" if labels else "") + (
        f" in region {required[REGION]}" if REGION in required else ""
    )


def format_start_options(required: Mapping[str, str]) -> str:
    """Return the `start` options for a node with these labels: ` --labels zone=a --region us-east`."""
    labels = ",".join(f"{name}={value}" for name, value in sorted(without_region_labels(required).items()))
    region = f" --region {shlex.quote(required[REGION])}" if REGION in required else ""
    return (f" --labels {shlex.quote(labels)}" if labels else "") + region
