"""Descriptions of the steps that create, parse, transform and store values."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from node.language.catalogue.entry import UNUSED, FieldDoc, StepExample, StepTypeDoc, Version1Overrides
from node.language.catalogue.external import CACHE
from node.language.v2.formats.formatting import OUTPUT_TYPES
from node.language.v2.formats.parsing import INPUT_TYPES

_ORDER: Final = {"id": 7, "total": 120, "note": "by noon"}
_MODE: Final = FieldDoc(
    "How the Thaiyyal editor displays the value. It does not affect the result.", rare=True
)

VALUES: Final[Mapping[str, StepTypeDoc]] = {
    "set": StepTypeDoc(
        "Builds an object from named values, which can be literals or templates.",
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
        "Evaluates an expression, which can read the input, other steps' results and the workflow's inputs.",
        "formula, calculate, compute, math, code, function, date, now, text, replace, round, sum",
        StepExample({"expression": "input.price * input.count"}, ({"price": 20, "count": 3},), 60),
        {"expression": FieldDoc("The expression, without `{{ }}`.", example="input.price * 1.07")},
        begins={"expression": "input"},
        v1=Version1Overrides(
            "Evaluates an expression on its input. An expression that yields no value is evaluated as a condition.",
            StepExample({"expression": "input * 3"}, (20,), 60),
            begins={"expression": "input"},
        ),
    ),
    "parse": StepTypeDoc(
        "Parses a string or a file in CSV, Excel, JSON, YAML or XML format. A table becomes an array of objects.",
        "csv, excel, xlsx, spreadsheet, json, xml, yaml, read, file, import, table, decode, tsv",
        StepExample({"input_type": "CSV"}, ("name,price\nrice,10",), [{"name": "rice", "price": 10}]),
        {
            "input_type": FieldDoc("The format of the input. AUTO detects it.", "AUTO", choices=INPUT_TYPES),
            "delimiter": FieldDoc(
                "CSV: the character that separates cells. Detected by default.", example=";", rare=True
            ),
            "sheet": FieldDoc("Excel: the name of the sheet. Defaults to the first sheet.", rare=True),
            "header": FieldDoc(
                "CSV, Excel: the line number of the header, or 0 if there is none. Detected by default.",
                rare=True,
            ),
            "skip": FieldDoc("CSV, Excel: the numbers of the lines to skip. -1 is the last line.", rare=True),
            "types": FieldDoc(
                "CSV, Excel, XML: the type of each column, by name. `*` applies to all other columns.",
                rare=True,
            ),
            "encoding": FieldDoc(
                "The encoding of a file. Defaults to the declared one, or UTF-8.",
                example="windows-1252",
                rare=True,
            ),
        },
        begins={"input_type": "AUTO"},
        v1=Version1Overrides(
            "Parses a string in CSV, JSON, simple YAML or XML format.",
            fields={
                "input_type": FieldDoc(
                    "The format of the input. AUTO detects it.",
                    "AUTO",
                    choices=("AUTO", "JSON", "CSV", "TSV", "YAML", "XML"),
                )
            },
        ),
    ),
    "format": StepTypeDoc(
        "Converts a value to CSV, Excel, JSON, YAML or XML. An array of objects becomes a table.",
        "export, write, csv, excel, xlsx, spreadsheet, json, xml, yaml, file, report, table, stringify, tsv",
        StepExample({"output_type": "CSV"}, ([{"name": "rice", "price": 10}],), "name,price\nrice,10\n"),
        {
            "output_type": FieldDoc(
                "The output format. EXCEL returns a file, and the other formats return a string.",
                choices=OUTPUT_TYPES,
            ),
            "pretty_print": FieldDoc("JSON: whether to add line breaks and indentation.", False, rare=True),
            "columns": FieldDoc("CSV, Excel: the columns to write, in order. Defaults to all columns."),
            "include_headers": FieldDoc(
                "CSV, Excel: whether to write a header line with the column names.", True, rare=True
            ),
            "sheet": FieldDoc("Excel: the name of the sheet.", "Sheet1", rare=True),
            "delimiter": FieldDoc("CSV: the character that separates cells.", ",", rare=True),
            "guard_formulas": FieldDoc(
                "CSV: whether to put a ' before a string that a spreadsheet would run as a formula.",
                True,
                rare=True,
            ),
        },
        begins={"output_type": "JSON"},
        v1=Version1Overrides(
            "Converts a value to a CSV or JSON string.",
            fields={
                "output_type": FieldDoc("The output format.", choices=("JSON", "CSV", "TSV")),
                "include_headers": FieldDoc(
                    "CSV: whether to write a header line with the column names.", True, rare=True
                ),
            },
        ),
    ),
    "schema_validator": StepTypeDoc(
        "Validates its input against a JSON Schema, and reports any errors.",
        "validate, check, verify, required, json schema",
        StepExample(
            {"schema": {"type": "object", "required": ["id"]}},
            ({"id": 7},),
            {"valid": True, "data": {"id": 7}},
        ),
        {
            "schema": FieldDoc("The JSON Schema (draft 4, 6 or 7)."),
            "strict": FieldDoc(
                "If true, invalid input fails the step. Otherwise, the result has `valid` set to false.",
                False,
            ),
        },
        begins={"schema": {"type": "object"}, "strict": True},
    ),
    "extract": StepTypeDoc(
        "Extracts one or more fields from an object.",
        "pick, select, get field, property, keep",
        StepExample({"fields": ["id", "total"]}, (_ORDER,), {"id": 7, "total": 120}),
        {
            "field": FieldDoc("The name of one field (not a path). It is returned as `value`."),
            "fields": FieldDoc(
                "Several field names, instead of `field`. The result is an object with those fields."
            ),
        },
        begins={"fields": ["id"]},
    ),
    "transform": StepTypeDoc(
        "Converts an object to an array of its keys or values, converts an array to an object, or flattens nested "
        "arrays.",
        "convert, keys, values, flatten, reshape",
        StepExample({"transform_type": "keys"}, (_ORDER,), ["id", "note", "total"]),
        {
            "transform_type": FieldDoc(
                "The conversion. `to_array` returns all inputs as an array. `to_object` expects [key, value, key, "
                "value, …].",
                choices=("to_array", "to_object", "flatten", "keys", "values"),
            )
        },
        begins={"transform_type": "to_array"},
    ),
    "operation": StepTypeDoc(
        "Adds, subtracts, multiplies or divides the numbers from two incoming edges.",
        "add, subtract, multiply, divide, plus, minus, math, arithmetic, calculate",
        StepExample({"op": "add"}, (10, 5), 15),
        {
            "op": FieldDoc(
                "The operation. The first edge supplies the left operand.",
                choices=("add", "subtract", "multiply", "divide"),
            )
        },
    ),
    "text_operation": StepTypeDoc(
        "Changes the case of a string, repeats it, or concatenates the strings from several edges.",
        "string, uppercase, lowercase, capitalize, concat, concatenate",
        StepExample({"text_op": "uppercase"}, ("rice",), "RICE"),
        {
            "text_op": FieldDoc(
                "The operation. `concat` joins all inputs.",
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
            "separator": FieldDoc("For `concat`: the separator between the strings."),
            "repeat_n": FieldDoc("For `repeat`: the number of repetitions."),
        },
    ),
    "visualization": StepTypeDoc(
        "Returns its input unchanged, to mark it for display. Fails if it has no input.",
        "show, display, view, chart",
        StepExample({}, (7,), 7),
        {"mode": _MODE},
    ),
    "renderer": StepTypeDoc(
        "Returns its input unchanged, or null if it has no input.",
        "show, display, no operation, noop, pass",
        StepExample({}, (7,), 7),
        {"mode": _MODE},
    ),
}

CONSTANTS: Final[Mapping[str, StepTypeDoc]] = {
    "number": StepTypeDoc(
        "Returns a constant number.",
        "constant, integer, amount, input",
        StepExample({"value": 20}, gives=20),
        {"value": FieldDoc("The number.")},
        begins={"value": 0},
    ),
    "text_input": StepTypeDoc(
        "Returns the text that you enter.",
        "string, constant, template, message",
        StepExample({"text": "Hello"}, gives="Hello"),
        {"text": FieldDoc("The text.")},
        begins={"text": ""},
    ),
    "boolean_input": StepTypeDoc(
        "Returns a constant true or false.",
        "flag, toggle, true, false, constant",
        StepExample({"boolean_value": True}, gives=True),
        {"boolean_value": FieldDoc("The value.")},
        begins={"boolean_value": False},
    ),
    "date_input": StepTypeDoc(
        "Returns the date that you enter, as a string.",
        "day, calendar, constant",
        StepExample({"date_value": "2026-01-31"}, gives="2026-01-31"),
        {"date_value": FieldDoc("The date, as YYYY-MM-DD.", example="2026-01-31")},
    ),
    "datetime_input": StepTypeDoc(
        "Returns the date and time that you enter, as a string.",
        "time, timestamp, moment, constant",
        StepExample({"datetime_value": "2026-01-31T12:00:00Z"}, gives="2026-01-31T12:00:00Z"),
        {
            "datetime_value": FieldDoc(
                "The date, time and UTC offset. Z means UTC.", example="2026-01-31T12:00:00Z"
            )
        },
    ),
}

_CONTEXT: Final = {
    "context_name": FieldDoc("The name of the value. Expressions read it as `context.NAME`."),
    "context_value": FieldDoc("The value to set."),
    "context_values": FieldDoc(
        "Several names and values, instead of `context_name` and `context_value`.", rare=True
    ),
}
_RATE: Final = StepExample({"context_name": "rate", "context_value": 7}, has={"name": "rate", "value": 7})

STATE: Final[Mapping[str, StepTypeDoc]] = {
    "variable": StepTypeDoc(
        "Stores its input in a variable for later steps of this execution, or retrieves a variable.",
        "store, remember, save, assign, state",
        StepExample({"var_name": "rate", "var_op": "set"}, (7,), has={"var_name": "rate", "value": 7}),
        {
            "var_name": FieldDoc("The name of the variable. Expressions read it as `variables.NAME`."),
            "var_op": FieldDoc(
                "`set` stores the input, and `get` returns the stored value.", choices=("set", "get")
            ),
            "scope": UNUSED,
        },
        begins={"var_name": "x", "var_op": "set"},
    ),
    "cache": CACHE,
    "counter": StepTypeDoc(
        "Increments or decrements a counter. All `counter` steps of an execution share one counter.",
        "count, increment, decrement, tally",
        StepExample({"counter_op": "increment"}, has={"value": 1}),
        {
            "counter_op": FieldDoc(
                "The operation to apply to the counter.", choices=("increment", "decrement", "reset", "get")
            ),
            "delta": FieldDoc("The amount to add or subtract.", 1),
            "initial_value": FieldDoc(
                "If set, the counter is reset to this value before the operation, each time the step runs.",
                rare=True,
            ),
            "shared": FieldDoc(
                "Confirms that the step continues the count of an earlier `counter` step.", False
            ),
        },
    ),
    "accumulator": StepTypeDoc(
        "Adds its input to a running total. All `accumulator` steps of an execution share one total.",
        "running total, collect, append",
        StepExample({"accum_op": "sum", "initial_value": 100}, (20,), has={"value": 120}),
        {
            "accum_op": FieldDoc(
                "How the input is added to the total. `concat` joins strings, and `array` appends to an array.",
                choices=("sum", "product", "concat", "array", "count"),
            ),
            "initial_value": FieldDoc("The initial total, if this is the first `accumulator` step to run."),
            "shared": FieldDoc(
                "Confirms that the step adds to the total of an earlier `accumulator` step.", False
            ),
        },
        begins={"accum_op": "sum"},
    ),
    "context_variable": StepTypeDoc(
        "Defines named values, which expressions read as `context.NAME`.",
        "setting, parameter, global, config",
        _RATE,
        _CONTEXT,
    ),
    "context_constant": StepTypeDoc(
        "Defines named values, which expressions read as `context.NAME`. A `context_variable` with the same name "
        "takes precedence.",
        "setting, parameter, global, config",
        _RATE,
        _CONTEXT,
    ),
}
