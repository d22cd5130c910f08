"""What people are told about the language is complete, and true."""

from __future__ import annotations

import re

from workflow.catalogue.functions import functions
from workflow.level2.functions import FUNCTIONS


def test_the_arguments_of_each_function_are_named_as_it_takes_them() -> None:
    described = {function.name: function for function in functions()}
    for name, row in FUNCTIONS.items():
        names = re.split(r", (?![^(]*\))", described[name].arguments)
        least = sum(not one.endswith(("?", "…")) for one in names)
        assert (least, None if "…" in names else len(names)) == (row.least, row.most), name
        assert tuple(at for at, one in enumerate(names) if "=>" in one) == row.calls, name
        assert (names.index("zone?") if "zone?" in names else None) == row.zone, name
