"""What `parse` and `format` read and write at level 2; level 1 has its own (workflow/steps/data.py).

`parsing.py` and `formatting.py` are the two steps: start there. `csv_reading.py` and `excel.py` find rows, `tables.py`
makes a table of them, `columns.py` says which of their cells are numbers, `declared.py` and `declared_dates.py` read
what `types` says, and `summaries.py` tells units and totals from records. `csv_writing.py`, `yaml_writing.py` and
`xml_values.py` have their formats, `findings.py` what `validate` warns of. `headers.py` checks that the first row is a
header, and `table_storage.py` stores the columns and tracks their size.

Nothing here guesses in silence: what a text does not tell is an error that names the line and the option that tells it.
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
