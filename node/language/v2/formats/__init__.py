"""The data formats of the `parse` and `format` steps in language version 2.

Start with `parsing.py` and `formatting.py`, which implement the two steps. Version 1 has its own code in
node/language/steps/data.py.

- `csv_reading.py` and `excel.py` read rows, and `tables.py` builds a table from them.
- `headers.py` checks that the first row is a header, and `summaries.py` detects rows of units and totals.
- `columns.py` infers column types. `typed_columns.py` and `date_columns.py` apply the `types` option.
- `table_storage.py` stores the columns and tracks their size.
- `csv_writing.py`, `yaml_writing.py` and `xml_values.py` handle their formats.
- `lint.py` has the checks at registration.

Ambiguous input is never resolved silently. It causes an error that names the line and the option to set.
"""

from __future__ import annotations

from collections.abc import Sequence
from importlib import import_module

from node.language.steps.base import RunState, Services, Step
from node.language.values import Value


def run_parse(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Run a `parse` step. Its code is imported on first use, because most runners never need it."""
    from node.language.v2.formats import parsing

    return parsing.run_parse(step, inputs, state, services)


def run_format(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Run a `format` step. Its code is imported on first use, because most runners never need it."""
    from node.language.v2.formats import formatting

    return formatting.run_format(step, inputs, state, services)


def preload() -> None:
    """Import the code of both steps now, for a process that may be unable to import it later."""
    for module in (f"{__name__}.formatting", f"{__name__}.yaml_writing", "node.language.loading.yaml_parser"):
        import_module(module)
