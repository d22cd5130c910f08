"""A module for `--load` that lowers the limits, so that a few executions fill several pages of every result."""

from __future__ import annotations

from node.features.privacy.subject_requests import archive, document, export, locations, queries, unclassified

vars(locations).update(rows_per_query_max=4)
vars(queries).update(answer_bytes_max=2000, _RECORDS_PAGE_SIZE=10)
vars(unclassified).update(search_s_max=0.0)
vars(export).update(opened_bytes_max=10_000)
vars(document).update(page_chars_max=1500)
vars(archive).update(export_bytes_max=1_000_000, _CHUNK=1000)
