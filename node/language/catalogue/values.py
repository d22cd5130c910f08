"""Descriptions of the steps that create, parse, transform and store values."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from node.language.catalogue.entry import UNUSED, FieldDoc, StepExample, StepTypeDoc, Version1Overrides
from node.language.catalogue.external import CACHE
from node.language.v2.formats.formatting import OUTPUT_TYPES
from node.language.v2.formats.parsing import INPUT_TYPES

_ORDER: Final = {"id": 7, "total": 120, "note": "by noon"}
_MODE: Final = FieldDoc("How the Thaiyyal editor shows the value. It changes no result.", rare=True)

VALUES: Final[Mapping[str, StepTypeDoc]] = {
    "set": StepTypeDoc(
        "Makes an object of named values, each written out or computed by a template.",
        "object, fields, edit fields, assign, build, rename, template, json, result, output, respond",
        StepExample(
            {"values": {"text": "Order {{ input.id }}", "big": "{{ input.total > 100 }}"}},
            ({"id": 7, "total": 120},),
            {"text": "Order 7", "big": True},
        ),
        {"values": FieldDoc("The fields of the result, by name.")},
        begins={"values": {}},
    ),
    "expression": StepTypeDoc(
        "Computes a value by a formula, from the input, other steps' results and the workflow's inputs.",
        "formula, calculate, compute, math, code, function, date, now, text, replace, round, sum",
        StepExample({"expression": "input.price * input.count"}, ({"price": 20, "count": 3},), 60),
        {"expression": FieldDoc("The formula, without `{{ }}`.", example="input.price * 1.07")},
        begins={"expression": "input"},
        level1=Version1Overrides(
            "Computes a value from its input by a formula; one that has no value is tried as a condition.",
            StepExample({"expression": "input * 3"}, (20,), 60),
            begins={"expression": "input"},
        ),
    ),
    "parse": StepTypeDoc(
        "Reads a text or a file of CSV, Excel, JSON, YAML or XML as values. A table becomes an array of objects.",
        "csv, excel, xlsx, spreadsheet, json, xml, yaml, read, file, import, table, decode, tsv",
        StepExample({"input_type": "CSV"}, ("name,price\nrice,10",), [{"name": "rice", "price": 10}]),
        {
            "input_type": FieldDoc(
                "What the input is. AUTO tells by looking at it.", "AUTO", choices=INPUT_TYPES
            ),
            "delimiter": FieldDoc(
                "CSV: what separates cells. Without it the text tells.", example=";", rare=True
            ),
            "sheet": FieldDoc("Excel: the name of the sheet. Without it: the first.", rare=True),
            "header": FieldDoc(
                "CSV, Excel: the number of the line with the names, 0 for none. Without it the table tells.",
                rare=True,
            ),
            "skip": FieldDoc("CSV, Excel: numbers of lines that are no rows; -1 is the last.", rare=True),
            "types": FieldDoc(
                "CSV, Excel, XML: what a column holds, by its name; `*` is all others.", rare=True
            ),
            "encoding": FieldDoc("Of a file. Without it the bytes tell.", example="windows-1252", rare=True),
        },
        begins={"input_type": "AUTO"},
        level1=Version1Overrides(
            "Reads a text of CSV, JSON, simple YAML or XML as values.",
            fields={
                "input_type": FieldDoc(
                    "What the input is. AUTO tells by looking at it.",
                    "AUTO",
                    choices=("AUTO", "JSON", "CSV", "TSV", "YAML", "XML"),
                )
            },
        ),
    ),
    "format": StepTypeDoc(
        "Writes values as CSV, Excel, JSON, YAML or XML. An array of objects becomes a table.",
        "export, write, csv, excel, xlsx, spreadsheet, json, xml, yaml, file, report, table, stringify, tsv",
        StepExample({"output_type": "CSV"}, ([{"name": "rice", "price": 10}],), "name,price\nrice,10\n"),
        {
            "output_type": FieldDoc(
                "What to write. EXCEL is a file, the others are texts.", choices=OUTPUT_TYPES
            ),
            "pretty_print": FieldDoc("JSON: with line breaks and indentation.", False, rare=True),
            "columns": FieldDoc("CSV, Excel: which columns, in this order. Without it: all."),
            "include_headers": FieldDoc("CSV, Excel: whether the first line has the names.", True, rare=True),
            "sheet": FieldDoc("Excel: the name of the sheet.", "Sheet1", rare=True),
            "delimiter": FieldDoc("CSV: what separates cells.", ",", rare=True),
            "guard_formulas": FieldDoc(
                "CSV: puts a ' before a text that a spreadsheet would run as a formula.", True, rare=True
            ),
        },
        begins={"output_type": "JSON"},
        level1=Version1Overrides(
            "Writes values as a text of CSV or JSON.",
            fields={
                "output_type": FieldDoc("What to write.", choices=("JSON", "CSV", "TSV")),
                "include_headers": FieldDoc("CSV: whether the first line has the names.", True, rare=True),
            },
        ),
    ),
    "schema_validator": StepTypeDoc(
        "Checks its input against a JSON Schema, and says what does not fit.",
        "validate, check, verify, required, json schema",
        StepExample(
            {"schema": {"type": "object", "required": ["id"]}},
            ({"id": 7},),
            {"valid": True, "data": {"id": 7}},
        ),
        {
            "schema": FieldDoc("The JSON Schema, of draft 4, 6 or 7."),
            "strict": FieldDoc(
                "With true the step fails on what does not fit; else it gives `valid` false.", False
            ),
        },
        begins={"schema": {"type": "object"}},
    ),
    "extract": StepTypeDoc(
        "Takes one field, or several, out of an object.",
        "pick, select, get field, property, keep",
        StepExample({"fields": ["id", "total"]}, (_ORDER,), {"id": 7, "total": 120}),
        {
            "field": FieldDoc("The name of one field, not a path. The result has it as `value`."),
            "fields": FieldDoc("Several names, in place of `field`. The result is an object of them."),
        },
        begins={"fields": ["id"]},
    ),
    "transform": StepTypeDoc(
        "Turns an object into an array of its keys or values, an array into an object, or nested arrays into one.",
        "convert, keys, values, flatten, reshape",
        StepExample({"transform_type": "keys"}, (_ORDER,), ["id", "note", "total"]),
        {
            "transform_type": FieldDoc(
                "`to_array` gives all inputs as an array; `to_object` reads [key, value, key, value, …].",
                choices=("to_array", "to_object", "flatten", "keys", "values"),
            )
        },
        begins={"transform_type": "to_array"},
    ),
    "operation": StepTypeDoc(
        "Adds, subtracts, multiplies or divides the numbers that two edges bring.",
        "add, subtract, multiply, divide, plus, minus, math, arithmetic, calculate",
        StepExample({"op": "add"}, (10, 5), 15),
        {
            "op": FieldDoc(
                "What to do. The first edge brings the left number.",
                choices=("add", "subtract", "multiply", "divide"),
            )
        },
    ),
    "text_operation": StepTypeDoc(
        "Changes the case of a text, repeats it, or joins the texts of several edges.",
        "string, uppercase, lowercase, capitalize, concat, concatenate",
        StepExample({"text_op": "uppercase"}, ("rice",), "RICE"),
        {
            "text_op": FieldDoc(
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
            "separator": FieldDoc("For `concat`: what stands between the texts."),
            "repeat_n": FieldDoc("For `repeat`: how often."),
        },
    ),
    "visualization": StepTypeDoc(
        "Passes its input on unchanged, to mark a result to look at. It fails without an input.",
        "show, display, view, chart",
        StepExample({}, (7,), 7),
        {"mode": _MODE},
    ),
    "renderer": StepTypeDoc(
        "Passes its input on unchanged, or null without one.",
        "show, display, no operation, noop, pass",
        StepExample({}, (7,), 7),
        {"mode": _MODE},
    ),
}

CONSTANTS: Final[Mapping[str, StepTypeDoc]] = {
    "number": StepTypeDoc(
        "Gives a number that you write.",
        "constant, integer, amount, input",
        StepExample({"value": 20}, gives=20),
        {"value": FieldDoc("The number.")},
        begins={"value": 0},
    ),
    "text_input": StepTypeDoc(
        "Gives a text that you write.",
        "string, constant, template, message",
        StepExample({"text": "Hello"}, gives="Hello"),
        {"text": FieldDoc("The text.")},
        begins={"text": ""},
    ),
    "boolean_input": StepTypeDoc(
        "Gives true or false, as you choose.",
        "flag, toggle, true, false, constant",
        StepExample({"boolean_value": True}, gives=True),
        {"boolean_value": FieldDoc("The value.")},
        begins={"boolean_value": False},
    ),
    "date_input": StepTypeDoc(
        "Gives a date that you write, as a text.",
        "day, calendar, constant",
        StepExample({"date_value": "2026-01-31"}, gives="2026-01-31"),
        {"date_value": FieldDoc("Year, month and day.", example="2026-01-31")},
    ),
    "datetime_input": StepTypeDoc(
        "Gives a date with a time that you write, as a text.",
        "time, timestamp, moment, constant",
        StepExample({"datetime_value": "2026-01-31T12:00:00Z"}, gives="2026-01-31T12:00:00Z"),
        {"datetime_value": FieldDoc("Date, time and zone; Z is UTC.", example="2026-01-31T12:00:00Z")},
    ),
}

_CONTEXT: Final = {
    "context_name": FieldDoc("The name by which expressions read it, behind `context.`."),
    "context_value": FieldDoc("The value of that name."),
    "context_values": FieldDoc("Several names with their values, in place of the one.", rare=True),
}
_RATE: Final = StepExample({"context_name": "rate", "context_value": 7}, has={"name": "rate", "value": 7})

STATE: Final[Mapping[str, StepTypeDoc]] = {
    "variable": StepTypeDoc(
        "Keeps its input under a name for later steps of this execution, or fetches it.",
        "store, remember, save, assign, state",
        StepExample({"var_name": "rate", "var_op": "set"}, (7,), has={"var_name": "rate", "value": 7}),
        {
            "var_name": FieldDoc("The name. Expressions read the value as `variables.NAME`."),
            "var_op": FieldDoc("`set` keeps the input; `get` gives what was kept.", choices=("set", "get")),
            "scope": UNUSED,
        },
        begins={"var_name": "x", "var_op": "set"},
    ),
    "cache": CACHE,
    "counter": StepTypeDoc(
        "Counts up or down. An execution has one counter, which all its `counter` steps share.",
        "count, increment, decrement, tally",
        StepExample({"counter_op": "increment"}, has={"value": 1}),
        {
            "counter_op": FieldDoc("What to do with it.", choices=("increment", "decrement", "reset", "get")),
            "delta": FieldDoc("By how much it counts.", 1),
            "initial_value": FieldDoc(
                "The counter is set to this first, each time the step runs.", rare=True
            ),
        },
    ),
    "accumulator": StepTypeDoc(
        "Adds its input to a running total. An execution has one, which all its `accumulator` steps share.",
        "running total, collect, append",
        StepExample({"accum_op": "sum", "initial_value": 100}, (20,), has={"value": 120}),
        {
            "accum_op": FieldDoc(
                "How the input is added: `concat` joins texts, `array` appends.",
                choices=("sum", "product", "concat", "array", "count"),
            ),
            "initial_value": FieldDoc("What the total begins with, if this step is the first."),
        },
        begins={"accum_op": "sum"},
    ),
    "context_variable": StepTypeDoc(
        "Gives names to values, which expressions read as `context.NAME`.",
        "setting, parameter, global, config",
        _RATE,
        _CONTEXT,
    ),
    "context_constant": StepTypeDoc(
        "Gives names to values, which expressions read as `context.NAME` unless a `context_variable` has that name.",
        "setting, parameter, global, config",
        _RATE,
        _CONTEXT,
    ),
}
