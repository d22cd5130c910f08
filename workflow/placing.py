"""`region` and `prefer` of a policy. In a plan they are labels, so a policy without them is encoded as it ever was."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from typing import Any, Final

from workflow.regions import REGION

PREFER: Final = "prefer:"
"""Before the name of a label that is a wish."""
PREFERRED: Final = PREFER + REGION
"""The label of `prefer`: the regions in their order, with commas between them."""
FIELDS: Final = ("region", "prefer")


def without_place(labels: Mapping[str, str]) -> dict[str, str]:
    """Those that are written as `labels`."""
    return {name: value for name, value in labels.items() if name not in (REGION, PREFERRED)}


def as_written(labels: Mapping[str, str]) -> dict[str, Any]:
    """The fields of a policy that give these labels; for required ones also how the API shows them."""
    written: dict[str, Any] = {"labels": without_place(labels)}
    if REGION in labels:
        written["region"] = labels[REGION]
    elif PREFERRED in labels:
        written["prefer"] = labels[PREFERRED].split(",")
    return written


def where_text(required: Mapping[str, str], between: str = ",") -> str:
    """Behind "a node" or "the queue": ` with zone=a in region us-east`; nothing for no labels."""
    own = between.join(f"{name}={value}" for name, value in sorted(without_place(required).items()))
    return (f" with {own}" if own else "") + (f" in region {required[REGION]}" if REGION in required else "")


def options_text(required: Mapping[str, str]) -> str:
    """Of `start`, for a node that has these: ` --labels zone=a --region us-east`."""
    own = ",".join(f"{name}={value}" for name, value in sorted(without_place(required).items()))
    region = f" --region {shlex.quote(required[REGION])}" if REGION in required else ""
    return (f" --labels {shlex.quote(own)}" if own else "") + region
