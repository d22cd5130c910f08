"""`region` and `prefer` of a policy. In a plan they are labels, so a policy without them is encoded as it ever was."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from typing import Any, Final

from node.language.policies.regions import REGION

PREFER: Final = "prefer:"
"""Before the name of a label that is a wish."""
PREFERRED: Final = PREFER + REGION
"""The label of `prefer`: the regions in their order, with commas between them."""
FIELDS: Final = ("region", "prefer")


def without_region_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Those that are written as `labels`."""
    return {name: value for name, value in labels.items() if name not in (REGION, PREFERRED)}


def to_policy_fields(labels: Mapping[str, str]) -> dict[str, Any]:
    """The fields of a policy that give these labels; for required ones also how the API shows them."""
    fields: dict[str, Any] = {"labels": without_region_labels(labels)}
    if REGION in labels:
        fields["region"] = labels[REGION]
    elif PREFERRED in labels:
        fields["prefer"] = labels[PREFERRED].split(",")
    return fields


def describe_placement(required: Mapping[str, str], between: str = ",") -> str:
    """Behind "a node" or "the queue": ` with zone=a in region us-east`; nothing for no labels."""
    labels = between.join(
        f"{name}={value}" for name, value in sorted(without_region_labels(required).items())
    )
    return (f" with {labels}" if labels else "") + (
        f" in region {required[REGION]}" if REGION in required else ""
    )


def format_start_options(required: Mapping[str, str]) -> str:
    """Of `start`, for a node that has these: ` --labels zone=a --region us-east`."""
    labels = ",".join(f"{name}={value}" for name, value in sorted(without_region_labels(required).items()))
    region = f" --region {shlex.quote(required[REGION])}" if REGION in required else ""
    return (f" --labels {shlex.quote(labels)}" if labels else "") + region
