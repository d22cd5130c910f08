"""Descriptions of the steps that work on arrays."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from node.language.catalogue.entry import UNUSED, FieldDoc, StepExample, StepTypeDoc, Version1Overrides

_RICE: Final = {"name": "rice", "price": 10}
_TEA: Final = {"name": "tea", "price": 4}
_GOODS: Final = ([_RICE, _TEA],)
_LETTERS: Final = (["a", "b", "c"],)

_ANY_ITEM: Final = {"condition": "item != null"}
_POSITIVE: Final = {"condition": "item > 0"}
_CONDITION: Final = FieldDoc("Asked of each element, which is `item`.", example="item.price > 5")
_AS_CONDITION: Final = FieldDoc("Another name of `condition`.", rare=True)
_AS_FIELD: Final = FieldDoc("Another name of `field`.", rare=True)
_KEY: Final = FieldDoc("A formula of `item`, in place of `field`.", example="lower(item.name)")

LISTS: Final[Mapping[str, StepTypeDoc]] = {
    "filter": StepTypeDoc(
        "Keeps the elements of an array for which a condition is true.",
        "where, keep, select, remove, only, drop, search",
        StepExample({"condition": "item.price > 5"}, _GOODS, has={"filtered": [_RICE], "output_count": 1}),
        {"condition": _CONDITION},
        begins=_ANY_ITEM,
        level1=Version1Overrides(
            "Keeps the elements of an array for which a condition is true; those it cannot evaluate are left out.",
            begins=_POSITIVE,
        ),
    ),
    "map": StepTypeDoc(
        "Computes a new value from each element of an array.",
        "each, convert, transform, pluck, column, loop",
        StepExample({"expression": "item.price * 2"}, _GOODS, has={"results": [20, 8]}),
        {
            "expression": FieldDoc(
                "The formula for each element, which is `item`.", example="item.price * 2"
            ),
            "field": FieldDoc("The name of a field to take from each element, in place of the formula."),
        },
        begins={"expression": "item"},
    ),
    "reduce": StepTypeDoc(
        "Makes one value of all elements of an array, such as their sum.",
        "sum, total, aggregate, fold, add up",
        StepExample(
            {"expression": "accumulator + item", "initial_value": 0}, ([10, 4, 6],), has={"result": 20}
        ),
        {
            "expression": FieldDoc(
                "The next result, from `accumulator`, the result so far, and the element `item`.",
                example="accumulator + item.price",
            ),
            "initial_value": FieldDoc("What `accumulator` is for the first element.", 0),
        },
    ),
    "sort": StepTypeDoc(
        "Puts the elements of an array in order.",
        "order by, rank, alphabetical, ascending, descending, top",
        StepExample({"order": "desc"}, ([4, 10, 6],), has={"sorted": [10, 6, 4]}),
        {
            "field": FieldDoc("Of objects: the field to sort by. Without it: the elements themselves."),
            "key": _KEY,
            "order": FieldDoc(
                "`asc` begins with the smallest, `desc` with the largest.", "asc", choices=("asc", "desc")
            ),
        },
        begins={},
    ),
    "find": StepTypeDoc(
        "Gives the first element of an array for which a condition is true.",
        "search, lookup, first match",
        StepExample({"condition": "item.price < 5"}, _GOODS, has={"found": _TEA}),
        {"condition": _CONDITION, "expression": _AS_CONDITION, "return_index": UNUSED},
        begins=_ANY_ITEM,
        level1=Version1Overrides(
            fields={"return_index": FieldDoc("Whether the result has the element's place too.", False)},
            begins=_POSITIVE,
        ),
    ),
    "group_by": StepTypeDoc(
        "Puts the elements of an array into groups by a field, and counts or adds up each group.",
        "aggregate, summarize, pivot, count, sum, average, total, report, statistics",
        StepExample(
            {"field": "name", "aggregate": "sum", "value_field": "price"},
            ([_RICE, _TEA, _TEA],),
            has={"sums": {"rice": 10, "tea": 8}, "group_count": 2},
        ),
        {
            "field": FieldDoc("Elements with the same value in this field are a group."),
            "key_field": _AS_FIELD,
            "key": _KEY._replace(rare=True),
            "aggregate": FieldDoc(
                "What is computed for each group.",
                "count",
                choices=("count", "sum", "avg", "min", "max", "values"),
            ),
            "value_field": FieldDoc("The field that is added up, averaged or compared."),
        },
        begins={"field": "name"},
    ),
    "unique": StepTypeDoc(
        "Removes repeated elements from an array, and keeps the first of each.",
        "distinct, deduplicate, dedupe, remove duplicates",
        StepExample({}, (["a", "b", "a"],), has={"unique": ["a", "b"], "removed": 1}),
        {
            "field": FieldDoc("The field by which elements are the same. Without it: all of them."),
            "by_field": _AS_FIELD,
            "key": _KEY,
        },
    ),
    "partition": StepTypeDoc(
        "Divides an array in two: the elements for which a condition is true, and the others.",
        "separate, good and bad, valid, split",
        StepExample({"condition": "item.price > 5"}, _GOODS, has={"passed": [_RICE], "failed": [_TEA]}),
        {"condition": _CONDITION, "expression": _AS_CONDITION},
        begins=_ANY_ITEM,
        level1=Version1Overrides(begins=_POSITIVE),
    ),
    "flat_map": StepTypeDoc(
        "Takes an array from each element, and makes one array of them all.",
        "flatten, unnest, explode, split out",
        StepExample(
            {"field": "tags"}, ([{"tags": ["a", "b"]}, {"tags": ["c"]}],), has={"flattened": ["a", "b", "c"]}
        ),
        {
            "field": FieldDoc(
                "The field of each element that has the array. Without it: the element itself."
            ),
            "expression": FieldDoc("A formula of `item`, in place of `field`.", example="item.order.lines"),
        },
        begins={},
        level1=Version1Overrides(fields={"expression": UNUSED}),
    ),
    "slice": StepTypeDoc(
        "Takes a part of an array, by places that count from 0.",
        "limit, top, first, last, skip, take, offset",
        StepExample({"start": 0, "end": 2}, _LETTERS, has={"sliced": ["a", "b"]}),
        {
            "start": FieldDoc("The place of the first element; a negative one counts from the end.", 0),
            "end": FieldDoc("The place before which it stops. Without it: to the end."),
            "length": FieldDoc("How many elements, in place of `end`."),
        },
        begins={"start": 0, "end": 10},
    ),
    "chunk": StepTypeDoc(
        "Cuts an array into smaller arrays of one size.",
        "batch, batches, pages, portions, split",
        StepExample({"size": 2}, _LETTERS, has={"chunks": [["a", "b"], ["c"]], "chunk_count": 2}),
        {"size": FieldDoc("How many elements each has; the last may have fewer.")},
        begins={"size": 10},
    ),
    "range": StepTypeDoc(
        "Makes an array of the numbers from a start to an end, both included.",
        "sequence, numbers, count, generate, times",
        StepExample({"start": 1, "end": 3}, has={"range": [1, 2, 3], "count": 3}),
        {
            "start": FieldDoc("The first number.", 0),
            "end": FieldDoc("The last number. There may be 9,999 of them.", 10),
            "step": FieldDoc("From one number to the next; a negative one counts down.", 1),
        },
        begins={"start": 0, "end": 10, "step": 1},
    ),
    "reverse": StepTypeDoc(
        "Turns an array back to front.",
        "flip, backwards, invert",
        StepExample({}, _LETTERS, has={"reversed": ["c", "b", "a"]}),
    ),
    "sample": StepTypeDoc(
        "Takes some elements of an array: at random, the first or the last.",
        "random, pick, draw, shuffle",
        StepExample({"count": 2, "method": "last"}, _LETTERS, has={"sample": ["b", "c"]}),
        {
            "count": FieldDoc("How many to take."),
            "method": FieldDoc("Which ones.", "random", choices=("random", "first", "last")),
        },
        begins={"count": 1},
    ),
    "compact": StepTypeDoc(
        "Removes the nulls from an array.",
        "clean, remove empty, blank",
        StepExample({"remove_empty": True}, (["a", None, ""],), has={"compacted": ["a"], "removed": 2}),
        {"remove_empty": FieldDoc("Whether empty texts are removed too.", False)},
        begins={},
    ),
    "zip": StepTypeDoc(
        "Pairs the elements of arrays by their places: the first ones together, the second ones together, and so on.",
        "pair, combine, side by side, merge",
        StepExample({"arrays": [[1, 2]]}, (["a", "b"],), has={"zipped": [["a", 1], ["b", 2]]}),
        {
            "arrays": FieldDoc("An array of the arrays to pair with the input."),
            "fill_missing": FieldDoc("What stands in where an array is shorter. Without it: null."),
            "remove_empty": UNUSED,
        },
        begins={},
    ),
    "transpose": StepTypeDoc(
        "Swaps the rows and columns of an array of arrays.",
        "matrix, rotate, pivot",
        StepExample({}, ([[1, 2], [3, 4]],), has={"transposed": [[1, 3], [2, 4]]}),
    ),
}
