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
_CONDITION: Final = FieldDoc(
    "The condition to evaluate for each element, which is available as `item`.", example="item.price > 5"
)
_AS_CONDITION: Final = FieldDoc("An alias of `condition`.", rare=True)
_AS_FIELD: Final = FieldDoc("An alias of `field`.", rare=True)
_KEY: Final = FieldDoc("An expression of `item` to use instead of `field`.", example="lower(item.name)")

LISTS: Final[Mapping[str, StepTypeDoc]] = {
    "filter": StepTypeDoc(
        "Keeps the elements of an array for which a condition is true.",
        "where, keep, select, remove, only, drop, search",
        StepExample({"condition": "item.price > 5"}, _GOODS, has={"filtered": [_RICE], "output_count": 1}),
        {"condition": _CONDITION},
        begins=_ANY_ITEM,
        v1=Version1Overrides(
            "Keeps the elements of an array for which a condition is true. Drops those for which it cannot be "
            "evaluated.",
            begins=_POSITIVE,
        ),
    ),
    "map": StepTypeDoc(
        "Computes a new value from each element of an array.",
        "each, convert, transform, pluck, column, loop",
        StepExample({"expression": "item.price * 2"}, _GOODS, has={"results": [20, 8]}),
        {
            "expression": FieldDoc(
                "The expression to evaluate for each element, which is available as `item`.",
                example="item.price * 2",
            ),
            "field": FieldDoc("The name of a field to take from each element, instead of `expression`."),
        },
        begins={"expression": "item"},
    ),
    "reduce": StepTypeDoc(
        "Combines the elements of an array into one value, such as their sum.",
        "sum, total, aggregate, fold, add up",
        StepExample(
            {"expression": "accumulator + item", "initial_value": 0}, ([10, 4, 6],), has={"result": 20}
        ),
        {
            "expression": FieldDoc(
                "Computes the next result from `accumulator` (the result so far) and `item` (the current element).",
                example="accumulator + item.price",
            ),
            "initial_value": FieldDoc("The initial value of `accumulator`.", 0),
        },
    ),
    "sort": StepTypeDoc(
        "Sorts the elements of an array.",
        "order by, rank, alphabetical, ascending, descending, top",
        StepExample({"order": "desc"}, ([4, 10, 6],), has={"sorted": [10, 6, 4]}),
        {
            "field": FieldDoc(
                "The field to sort objects by. By default, the elements themselves are compared."
            ),
            "key": _KEY,
            "order": FieldDoc(
                "`asc` sorts in ascending order, and `desc` in descending order.",
                "asc",
                choices=("asc", "desc"),
            ),
        },
        begins={},
    ),
    "find": StepTypeDoc(
        "Returns the first element of an array for which a condition is true.",
        "search, lookup, first match",
        StepExample({"condition": "item.price < 5"}, _GOODS, has={"found": _TEA}),
        {"condition": _CONDITION, "expression": _AS_CONDITION, "return_index": UNUSED},
        begins=_ANY_ITEM,
        v1=Version1Overrides(
            fields={"return_index": FieldDoc("Whether to include the element's index in the result.", False)},
            begins=_POSITIVE,
        ),
    ),
    "group_by": StepTypeDoc(
        "Groups the elements of an array by a field, and computes a count, sum or other aggregate for each group.",
        "aggregate, summarize, pivot, count, sum, average, total, report, statistics",
        StepExample(
            {"field": "name", "aggregate": "sum", "value_field": "price"},
            ([_RICE, _TEA, _TEA],),
            has={"sums": {"rice": 10, "tea": 8}, "group_count": 2},
        ),
        {
            "field": FieldDoc("The field to group by."),
            "key_field": _AS_FIELD,
            "key": _KEY._replace(rare=True),
            "aggregate": FieldDoc(
                "The aggregate to compute for each group.",
                "count",
                choices=("count", "sum", "avg", "min", "max", "values"),
            ),
            "value_field": FieldDoc("The field to sum, average or compare."),
        },
        begins={"field": "name"},
    ),
    "unique": StepTypeDoc(
        "Removes duplicate elements from an array, keeping the first occurrence.",
        "distinct, deduplicate, dedupe, remove duplicates",
        StepExample({}, (["a", "b", "a"],), has={"unique": ["a", "b"], "removed": 1}),
        {
            "field": FieldDoc(
                "The field that identifies duplicates. By default, whole elements are compared."
            ),
            "by_field": _AS_FIELD,
            "key": _KEY,
        },
    ),
    "partition": StepTypeDoc(
        "Splits an array in two: the elements for which a condition is true, and the rest.",
        "separate, good and bad, valid, split",
        StepExample({"condition": "item.price > 5"}, _GOODS, has={"passed": [_RICE], "failed": [_TEA]}),
        {"condition": _CONDITION, "expression": _AS_CONDITION},
        begins=_ANY_ITEM,
        v1=Version1Overrides(begins=_POSITIVE),
    ),
    "flat_map": StepTypeDoc(
        "Takes an array from each element, and concatenates those arrays.",
        "flatten, unnest, explode, split out",
        StepExample(
            {"field": "tags"}, ([{"tags": ["a", "b"]}, {"tags": ["c"]}],), has={"flattened": ["a", "b", "c"]}
        ),
        {
            "field": FieldDoc(
                "The field that contains each element's array. Defaults to the element itself."
            ),
            "expression": FieldDoc(
                "An expression of `item` to use instead of `field`.", example="item.order.lines"
            ),
        },
        begins={},
        v1=Version1Overrides(fields={"expression": UNUSED}),
    ),
    "slice": StepTypeDoc(
        "Returns part of an array. Indexes start at 0.",
        "limit, top, first, last, skip, take, offset",
        StepExample({"start": 0, "end": 2}, _LETTERS, has={"sliced": ["a", "b"]}),
        {
            "start": FieldDoc("The index of the first element. A negative index counts from the end.", 0),
            "end": FieldDoc("The index at which to stop (exclusive). Defaults to the end of the array."),
            "length": FieldDoc("The number of elements to return, instead of `end`."),
        },
        begins={"start": 0, "end": 10},
    ),
    "chunk": StepTypeDoc(
        "Splits an array into smaller arrays of equal size.",
        "batch, batches, pages, portions, split",
        StepExample({"size": 2}, _LETTERS, has={"chunks": [["a", "b"], ["c"]], "chunk_count": 2}),
        {"size": FieldDoc("The number of elements in each chunk. The last chunk may have fewer.")},
        begins={"size": 10},
    ),
    "range": StepTypeDoc(
        "Creates an array of the numbers from `start` to `end`, inclusive.",
        "sequence, numbers, count, generate, times",
        StepExample({"start": 1, "end": 3}, has={"range": [1, 2, 3], "count": 3}),
        {
            "start": FieldDoc("The first number.", 0),
            "end": FieldDoc(
                "The last number, which must be set. A range can have at most 9,999 numbers.", example=10
            ),
            "step": FieldDoc("The increment between numbers. A negative value counts down.", 1),
        },
        begins={"start": 0, "end": 10, "step": 1},
        v1=Version1Overrides(
            fields={"end": FieldDoc("The last number. A range can have at most 9,999 numbers.", 10)}
        ),
    ),
    "reverse": StepTypeDoc(
        "Reverses an array.",
        "flip, backwards, invert",
        StepExample({}, _LETTERS, has={"reversed": ["c", "b", "a"]}),
    ),
    "sample": StepTypeDoc(
        "Takes a sample from an array: random elements, the first elements or the last elements.",
        "random, pick, draw, shuffle",
        StepExample({"count": 2, "method": "last"}, _LETTERS, has={"sample": ["b", "c"]}),
        {
            "count": FieldDoc("The number of elements to take."),
            "method": FieldDoc("Which ones.", "random", choices=("random", "first", "last")),
        },
        begins={"count": 1},
    ),
    "compact": StepTypeDoc(
        "Removes null values from an array.",
        "clean, remove empty, blank",
        StepExample({"remove_empty": True}, (["a", None, ""],), has={"compacted": ["a"], "removed": 2}),
        {"remove_empty": FieldDoc("Whether to remove empty strings too.", False)},
        begins={},
    ),
    "zip": StepTypeDoc(
        "Combines arrays by index: all first elements, then all second elements, and so on.",
        "pair, combine, side by side, merge",
        StepExample({"arrays": [[1, 2]]}, (["a", "b"],), has={"zipped": [["a", 1], ["b", 2]]}),
        {
            "arrays": FieldDoc("The arrays to combine with the input."),
            "fill_missing": FieldDoc("The value that pads shorter arrays. Defaults to null."),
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
