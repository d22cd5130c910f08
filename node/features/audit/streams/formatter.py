"""Filters and formats the records of a stream. Does no I/O.

A canonical record text (`node/coordinator/state/audit/audit_records.py`) starts with its number and time, and escapes
quotes inside values. Fields can therefore be found by a byte search, and records are decoded only for OCSF.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import compress
from typing import Final

from msgspec.json import encode

from node.coordinator.state.audit.audit_records import DONE, REPEATED, record_of
from node.features.audit.storage.stubs import without_stubs
from node.features.audit.streams import ocsf
from node.features.audit.streams.progress import StreamProgress
from node.features.audit.streams.state import AuditStreamSpec

_REFUSAL: Final = re.compile(b',"outcome":(?!%b|%b)' % (encode(DONE), encode(REPEATED))).search
_NUMBER_AT: Final = len(b'{"number":')


def parse_record_number(text: bytes) -> int:
    """Return the number in a canonical record text."""
    return int(text[_NUMBER_AT : text.index(b",")])


def are_refusals(texts: Sequence[bytes]) -> list[bool]:
    """Return, for each record, whether its call was denied or refused. One search covers the usual case of none."""
    if _REFUSAL(b"".join(texts)) is None:
        return [False] * len(texts)
    return [_REFUSAL(text) is not None for text in texts]


class AuditStreamFormatter:
    """Applies one stream's filter and output format."""

    def __init__(self, spec: AuditStreamSpec, name: str, cluster_id: str) -> None:
        self._spec = spec
        self._name = name
        self._cluster_id = cluster_id
        self._ocsf = ocsf.OcsfEncoder(cluster_id) if spec.form == "ocsf" else None
        patterns = [] if spec.tenant is None else [re.escape(b',"tenant":%b,' % encode(spec.tenant))]
        if spec.actions:
            patterns.append(b',"action":(?:%b)' % b"|".join(re.escape(encode(one)) for one in spec.actions))
        self._searches = [re.compile(pattern).search for pattern in patterns]

    def select(self, texts: Sequence[bytes]) -> Sequence[bytes]:
        """Return the records that pass the stream's filter."""
        texts = without_stubs(texts)
        for search in self._searches:
            texts = list(filter(search, texts))
        return list(compress(texts, are_refusals(texts))) if self._spec.only_refused else texts

    def format_records(self, texts: Sequence[bytes]) -> Sequence[bytes]:
        """Return one line of JSON for each record."""
        if self._ocsf is None:
            return texts
        return [self._ocsf.encode_record(record_of(text)) for text in texts]

    def format_mark(self, progress: StreamProgress, at: int) -> bytes:
        """Return a checkpoint message that states which records the receiver should have by now."""
        mark = {
            "cluster": self._cluster_id,
            "stream": self._name,
            "at": at,
            "first": progress.began + 1,
            "up_to": progress.up_to,
            "hash": progress.hash.hex(),
            "sent": progress.sent,
            "owed": progress.owed,
            "refused": [(each.first, each.last) for each in progress.refused],
            "refused_total": progress.refused_total,
            "gone": progress.gone,
            "gone_total": progress.gone_total,
        }
        return encode({"mark": mark}) if self._ocsf is None else self._ocsf.encode_mark(at, mark)
