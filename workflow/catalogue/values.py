"""Steps that make, read, change and keep single values."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from workflow.catalogue.entry import UNUSED, Entry, Example, Note, Otherwise
from workflow.catalogue.outside import CACHE
from workflow.level2.formats.formatting import OUTPUT_TYPES
from workflow.level2.formats.parsing import INPUT_TYPES

_ORDER: Final = {"id": 7, "total": 120, "note": "by noon"}
_MODE: Final = Note("How the Thaiyyal editor shows the value. It changes no result.", rare=True)

VALUES: Final[Mapping[str, Entry]] = {
    "set": Entry(
        "Makes an object of named values, each written out or computed by a template.",
        "object, fields, edit fields, assign, build, rename, template, json, result, output, respond",
        Example(
            {"values": {"text": "Order {{ input.id }}", "big": "{{ input.total > 100 }}"}},
            ({"id": 7, "total": 120},),
            {"text": "Order 7", "big": True},
        ),
        {"values": Note("The fields of the result, by name.")},
        begins={"values": {}},
    ),
    "expression": Entry(
        "Computes a value by a formula, from the input, other steps' results and the workflow's inputs.",
        "formula, calculate, compute, math, code, function, date, now, text, replace, round, sum",
        Example({"expression": "input.price * input.count"}, ({"price": 20, "count": 3},), 60),
        {"expression": Note("The formula, without `{{ }}`.", example="input.price * 1.07")},
        begins={"expression": "input"},
        level1=Otherwise(
            "Computes a value from its input by a formula; one that has no value is tried as a condition.",
            Example({"expression": "input * 3"}, (20,), 60),
            begins={"expression": "input"},
        ),
    ),
    "parse": Entry(
        "Reads a text or a file of CSV, Excel, JSON, YAML or XML as values. A table becomes an array of objects.",
        "csv, excel, xlsx, spreadsheet, json, xml, yaml, read, file, import, table, decode, tsv",
        Example({"input_type": "CSV"}, ("name,price\nrice,10",), [{"name": "rice", "price": 10}]),
        {
            "input_type": Note(
                "What the input is. AUTO tells by looking at it.", "AUTO", choices=INPUT_TYPES
            ),
            "delimiter": Note(
                "CSV: what separates cells. Without it the text tells.", example=";", rare=True
            ),
            "sheet": Note("Excel: the name of the sheet. Without it: the first.", rare=True),
            "header": Note(
                "CSV, Excel: the number of the line with the names, 0 for none. Without it the table tells.",
                rare=True,
            ),
            "skip": Note("CSV, Excel: numbers of lines that are no rows; -1 is the last.", rare=True),
            "types": Note("CSV, Excel, XML: what a column holds, by its name; `*` is all others.", rare=True),
            "encoding": Note("Of a file. Without it the bytes tell.", example="windows-1252", rare=True),
        },
        begins={"input_type": "AUTO"},
        level1=Otherwise(
            "Reads a text of CSV, JSON, simple YAML or XML as values.",
            fields={
                "input_type": Note(
                    "What the input is. AUTO tells by looking at it.",
                    "AUTO",
                    choices=("AUTO", "JSON", "CSV", "TSV", "YAML", "XML"),
                )
            },
        ),
    ),
    "format": Entry(
        "Writes values as CSV, Excel, JSON, YAML or XML. An array of objects becomes a table.",
        "export, write, csv, excel, xlsx, spreadsheet, json, xml, yaml, file, report, table, stringify, tsv",
        Example({"output_type": "CSV"}, ([{"name": "rice", "price": 10}],), "name,price\nrice,10\n"),
        {
            "output_type": Note(
                "What to write. EXCEL is a file, the others are texts.", choices=OUTPUT_TYPES
            ),
            "pretty_print": Note("JSON: with line breaks and indentation.", False, rare=True),
            "columns": Note("CSV, Excel: which columns, in this order. Without it: all."),
            "include_headers": Note("CSV, Excel: whether the first line has the names.", True, rare=True),
            "sheet": Note("Excel: the name of the sheet.", "Sheet1", rare=True),
            "delimiter": Note("CSV: what separates cells.", ",", rare=True),
            "guard_formulas": Note(
                "CSV: puts a ' before a text that a spreadsheet would run as a formula.", True, rare=True
            ),
        },
        begins={"output_type": "JSON"},
        level1=Otherwise(
            "Writes values as a text of CSV or JSON.",
            fields={
                "output_type": Note("What to write.", choices=("JSON", "CSV", "TSV")),
                "include_headers": Note("CSV: whether the first line has the names.", True, rare=True),
            },
        ),
    ),
    "schema_validator": Entry(
        "Checks its input against a JSON Schema, and says what does not fit.",
        "validate, check, verify, required, json schema",
        Example(
            {"schema": {"type": "object", "required": ["id"]}},
            ({"id": 7},),
            {"valid": True, "data": {"id": 7}},
        ),
        {
            "schema": Note("The JSON Schema, of draft 4, 6 or 7."),
            "strict": Note(
                "With true the step fails on what does not fit; else it gives `valid` false.", False
            ),
        },
        begins={"schema": {"type": "object"}},
    ),
    "extract": Entry(
        "Takes one field, or several, out of an object.",
        "pick, select, get field, property, keep",
        Example({"fields": ["id", "total"]}, (_ORDER,), {"id": 7, "total": 120}),
        {
            "field": Note("The name of one field, not a path. The result has it as `value`."),
            "fields": Note("Several names, in place of `field`. The result is an object of them."),
        },
        begins={"fields": ["id"]},
    ),
    "transform": Entry(
        "Turns an object into an array of its keys or values, an array into an object, or nested arrays into one.",
        "convert, keys, values, flatten, reshape",
        Example({"transform_type": "keys"}, (_ORDER,), ["id", "note", "total"]),
        {
            "transform_type": Note(
                "`to_array` gives all inputs as an array; `to_object` reads [key, value, key, value, …].",
                choices=("to_array", "to_object", "flatten", "keys", "values"),
            )
        },
        begins={"transform_type": "to_array"},
    ),
    "operation": Entry(
        "Adds, subtracts, multiplies or divides the numbers that two edges bring.",
        "add, subtract, multiply, divide, plus, minus, math, arithmetic, calculate",
        Example({"op": "add"}, (10, 5), 15),
        {
            "op": Note(
                "What to do. The first edge brings the left number.",
                choices=("add", "subtract", "multiply", "divide"),
            )
        },
    ),
    "text_operation": Entry(
        "Changes the case of a text, repeats it, or joins the texts of several edges.",
        "string, uppercase, lowercase, capitalize, concat, concatenate",
        Example({"text_op": "uppercase"}, ("rice",), "RICE"),
        {
            "text_op": Note(
                "What to do. `concat` joins all inputs.",
                choices=(
                    "uppercase",
                    "lowercase",
                    "titlecase",
                    "camelcase",
                    "inversecase",
                    "concat",
                    "repeat",
                ),
            ),
            "separator": Note("For `concat`: what stands between the texts."),
            "repeat_n": Note("For `repeat`: how often."),
        },
    ),
    "visualization": Entry(
        "Passes its input on unchanged, to mark a result to look at. It fails without an input.",
        "show, display, view, chart",
        Example({}, (7,), 7),
        {"mode": _MODE},
    ),
    "renderer": Entry(
        "Passes its input on unchanged, or null without one.",
        "show, display, no operation, noop, pass",
        Example({}, (7,), 7),
        {"mode": _MODE},
    ),
}

CONSTANTS: Final[Mapping[str, Entry]] = {
    "number": Entry(
        "Gives a number that you write.",
        "constant, integer, amount, input",
        Example({"value": 20}, gives=20),
        {"value": Note("The number.")},
        begins={"value": 0},
    ),
    "text_input": Entry(
        "Gives a text that you write.",
        "string, constant, template, message",
        Example({"text": "Hello"}, gives="Hello"),
        {"text": Note("The text.")},
        begins={"text": ""},
    ),
    "boolean_input": Entry(
        "Gives true or false, as you choose.",
        "flag, toggle, true, false, constant",
        Example({"boolean_value": True}, gives=True),
        {"boolean_value": Note("The value.")},
        begins={"boolean_value": False},
    ),
    "date_input": Entry(
        "Gives a date that you write, as a text.",
        "day, calendar, constant",
        Example({"date_value": "2026-01-31"}, gives="2026-01-31"),
        {"date_value": Note("Year, month and day.", example="2026-01-31")},
    ),
    "datetime_input": Entry(
        "Gives a date with a time that you write, as a text.",
        "time, timestamp, moment, constant",
        Example({"datetime_value": "2026-01-31T12:00:00Z"}, gives="2026-01-31T12:00:00Z"),
        {"datetime_value": Note("Date, time and zone; Z is UTC.", example="2026-01-31T12:00:00Z")},
    ),
}

_CONTEXT: Final = {
    "context_name": Note("The name by which expressions read it, behind `context.`."),
    "context_value": Note("The value of that name."),
    "context_values": Note("Several names with their values, in place of the one.", rare=True),
}
_RATE: Final = Example({"context_name": "rate", "context_value": 7}, has={"name": "rate", "value": 7})

STATE: Final[Mapping[str, Entry]] = {
    "variable": Entry(
        "Keeps its input under a name for later steps of this execution, or fetches it.",
        "store, remember, save, assign, state",
        Example({"var_name": "rate", "var_op": "set"}, (7,), has={"var_name": "rate", "value": 7}),
        {
            "var_name": Note("The name. Expressions read the value as `variables.NAME`."),
            "var_op": Note("`set` keeps the input; `get` gives what was kept.", choices=("set", "get")),
            "scope": UNUSED,
        },
        begins={"var_name": "x", "var_op": "set"},
    ),
    "cache": CACHE,
    "counter": Entry(
        "Counts up or down. An execution has one counter, which all its `counter` steps share.",
        "count, increment, decrement, tally",
        Example({"counter_op": "increment"}, has={"value": 1}),
        {
            "counter_op": Note("What to do with it.", choices=("increment", "decrement", "reset", "get")),
            "delta": Note("By how much it counts.", 1),
            "initial_value": Note("The counter is set to this first, each time the step runs.", rare=True),
        },
    ),
    "accumulator": Entry(
        "Adds its input to a running total. An execution has one, which all its `accumulator` steps share.",
        "running total, collect, append",
        Example({"accum_op": "sum", "initial_value": 100}, (20,), has={"value": 120}),
        {
            "accum_op": Note(
                "How the input is added: `concat` joins texts, `array` appends.",
                choices=("sum", "product", "concat", "array", "count"),
            ),
            "initial_value": Note("What the total begins with, if this step is the first."),
        },
        begins={"accum_op": "sum"},
    ),
    "context_variable": Entry(
        "Gives names to values, which expressions read as `context.NAME`.",
        "setting, parameter, global, config",
        _RATE,
        _CONTEXT,
    ),
    "context_constant": Entry(
        "Gives names to values, which expressions read as `context.NAME` unless a `context_variable` has that name.",
        "setting, parameter, global, config",
        _RATE,
        _CONTEXT,
    ),
}
