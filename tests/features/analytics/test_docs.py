"""The analytics pages list the real columns and gaps, and their queries run."""

import re

from node.api.shared.analytics_query import GAP_REASONS
from node.features.analytics.analytics_queries import Select
from node.features.analytics.schema import TABLES, RowBatch
from tests.features.analytics.rig import tables_with
from tools.docs.analytics import DOCS, DOCUMENT, renewed

TEXT = DOCUMENT.read_text()
GUIDE = (DOCS / "guides/analytics.md").read_text()
STORAGE = (DOCS / "operations" / "analytics-storage.md").read_text()


def test_it_has_every_column_as_the_schema_has_it():
    assert renewed(TEXT) == TEXT, "run `python -m tools.docs.analytics`"
    assert all(f"| `{column.name}` | {column.type} |" in TEXT for table in TABLES for column in table.columns)


def test_it_explains_every_kind_of_gap():
    assert [why for why in GAP_REASONS if f"| `{why}` |" not in STORAGE] == []


def test_its_queries_run(tmp_path):
    queries = re.findall(r"```sql\n(.*?)```", GUIDE, re.DOTALL) + re.findall(
        r'analytics sql "([^"]*)"', GUIDE
    )
    assert len(queries) >= 4
    with tables_with(tmp_path, RowBatch()) as tables:
        for sql in queries:
            assert Select(sql, params={"shop": "a"}).answer(tables).columns
