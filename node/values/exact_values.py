"""Reads the exact form of a Python value (thaiyyal/contract/conversion/) as the JSON that another sender would send.

Policy keys and data subjects use this, so that they do not depend on who has sent a value.
"""

from __future__ import annotations

import re
from typing import Final

from node.language.datetimes import without_zone_name
from node.language.v2.expressions.functions import text_of
from node.language.values import Value
from thaiyyal.contract.conversion.loading import TAGGED
from thaiyyal.contract.conversion.shapes import MAPPINGS, TAG

_EXACT_FORM: Final = re.compile(re.escape(TAG.encode()) + rb"|:[0-9]{2}\[")


def may_be_exact(encoded: bytes) -> bool:
    """Return whether `as_json` may change an encoded value."""
    return _EXACT_FORM.search(encoded) is not None


def as_json(value: Value) -> Value:
    """Return a copy of a value without its type tags, and without the zone names of its times."""
    if type(value) is str:
        return without_zone_name(value)
    if type(value) is list:
        return [as_json(each) for each in value]
    if type(value) is not dict:
        return value
    fields = {name: as_json(each) for name, each in value.items()}
    if type(tag := fields.get(TAG)) is not str or fields.keys() != {TAG, "value"} or tag not in TAGGED:
        return fields
    inner = fields["value"]
    is_pairs = TAGGED[tag] in MAPPINGS and type(inner) is list and all(map(_is_pair, inner))
    return {text_of(key): each for key, each in inner} if is_pairs else inner


def _is_pair(value: Value) -> bool:
    return type(value) is list and len(value) == 2 and type(value[0]) in (str, int, float, bool)
