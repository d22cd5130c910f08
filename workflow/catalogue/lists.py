"""Steps that work on arrays."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from workflow.catalogue.entry import UNUSED, Entry, Example, Note, Otherwise

_RICE: Final = {"name": "rice", "price": 10}
_TEA: Final = {"name": "tea", "price": 4}
_GOODS: Final = ([_RICE, _TEA],)
_LETTERS: Final = (["a", "b", "c"],)

_ANY_ITEM: Final = {"condition": "item != null"}
_POSITIVE: Final = {"condition": "item > 0"}
_CONDITION: Final = Note("Asked of each element, which is `item`.", example="item.price > 5")
_AS_CONDITION: Final = Note("Another name of `condition`.", rare=True)
_AS_FIELD: Final = Note("Another name of `field`.", rare=True)
_KEY: Final = Note("A formula of `item`, in place of `field`.", example="lower(item.name)")

LISTS: Final[Mapping[str, Entry]] = {
    "filter": Entry(
        "Keeps the elements of an array for which a condition is true.",
        "where, keep, select, remove, only, drop, search",
        Example({"condition": "item.price > 5"}, _GOODS, has={"filtered": [_RICE], "output_count": 1}),
        {"condition": _CONDITION},
        begins=_ANY_ITEM,
        level1=Otherwise(
            "Keeps the elements of an array for which a condition is true; those it cannot evaluate are left out.",
            begins=_POSITIVE,
        ),
    ),
    "map": Entry(
        "Computes a new value from each element of an array.",
        "each, convert, transform, pluck, column, loop",
        Example({"expression": "item.price * 2"}, _GOODS, has={"results": [20, 8]}),
        {
            "expression": Note("The formula for each element, which is `item`.", example="item.price * 2"),
            "field": Note("The name of a field to take from each element, in place of the formula."),
        },
        begins={"expression": "item"},
    ),
    "reduce": Entry(
        "Makes one value of all elements of an array, such as their sum.",
        "sum, total, aggregate, fold, add up",
        Example({"expression": "accumulator + item", "initial_value": 0}, ([10, 4, 6],), has={"result": 20}),
        {
            "expression": Note(
                "The next result, from `accumulator`, the result so far, and the element `item`.",
                example="accumulator + item.price",
            ),
            "initial_value": Note("What `accumulator` is for the first element.", 0),
        },
    ),
    "sort": Entry(
        "Puts the elements of an array in order.",
        "order by, rank, alphabetical, ascending, descending, top",
        Example({"order": "desc"}, ([4, 10, 6],), has={"sorted": [10, 6, 4]}),
        {
            "field": Note("Of objects: the field to sort by. Without it: the elements themselves."),
            "key": _KEY,
            "order": Note(
                "`asc` begins with the smallest, `desc` with the largest.", "asc", choices=("asc", "desc")
            ),
        },
        begins={},
    ),
    "find": Entry(
        "Gives the first element of an array for which a condition is true.",
        "search, lookup, first match",
        Example({"condition": "item.price < 5"}, _GOODS, has={"found": _TEA}),
        {"condition": _CONDITION, "expression": _AS_CONDITION, "return_index": UNUSED},
        begins=_ANY_ITEM,
        level1=Otherwise(
            fields={"return_index": Note("Whether the result has the element's place too.", False)},
            begins=_POSITIVE,
        ),
    ),
    "group_by": Entry(
        "Puts the elements of an array into groups by a field, and counts or adds up each group.",
        "aggregate, summarize, pivot, count, sum, average, total, report, statistics",
        Example(
            {"field": "name", "aggregate": "sum", "value_field": "price"},
            ([_RICE, _TEA, _TEA],),
            has={"sums": {"rice": 10, "tea": 8}, "group_count": 2},
        ),
        {
            "field": Note("Elements with the same value in this field are a group."),
            "key_field": _AS_FIELD,
            "key": _KEY._replace(rare=True),
            "aggregate": Note(
                "What is computed for each group.",
                "count",
                choices=("count", "sum", "avg", "min", "max", "values"),
            ),
            "value_field": Note("The field that is added up, averaged or compared."),
        },
        begins={"field": "name"},
    ),
    "unique": Entry(
        "Removes repeated elements from an array, and keeps the first of each.",
        "distinct, deduplicate, dedupe, remove duplicates",
        Example({}, (["a", "b", "a"],), has={"unique": ["a", "b"], "removed": 1}),
        {
            "field": Note("The field by which elements are the same. Without it: all of them."),
            "by_field": _AS_FIELD,
            "key": _KEY,
        },
    ),
    "partition": Entry(
        "Divides an array in two: the elements for which a condition is true, and the others.",
        "separate, good and bad, valid, split",
        Example({"condition": "item.price > 5"}, _GOODS, has={"passed": [_RICE], "failed": [_TEA]}),
        {"condition": _CONDITION, "expression": _AS_CONDITION},
        begins=_ANY_ITEM,
        level1=Otherwise(begins=_POSITIVE),
    ),
    "flat_map": Entry(
        "Takes an array from each element, and makes one array of them all.",
        "flatten, unnest, explode, split out",
        Example(
            {"field": "tags"}, ([{"tags": ["a", "b"]}, {"tags": ["c"]}],), has={"flattened": ["a", "b", "c"]}
        ),
        {
            "field": Note("The field of each element that has the array. Without it: the element itself."),
            "expression": Note("A formula of `item`, in place of `field`.", example="item.order.lines"),
        },
        begins={},
        level1=Otherwise(fields={"expression": UNUSED}),
    ),
    "slice": Entry(
        "Takes a part of an array, by places that count from 0.",
        "limit, top, first, last, skip, take, offset",
        Example({"start": 0, "end": 2}, _LETTERS, has={"sliced": ["a", "b"]}),
        {
            "start": Note("The place of the first element; a negative one counts from the end.", 0),
            "end": Note("The place before which it stops. Without it: to the end."),
            "length": Note("How many elements, in place of `end`."),
        },
        begins={"start": 0, "end": 10},
    ),
    "chunk": Entry(
        "Cuts an array into smaller arrays of one size.",
        "batch, batches, pages, portions, split",
        Example({"size": 2}, _LETTERS, has={"chunks": [["a", "b"], ["c"]], "chunk_count": 2}),
        {"size": Note("How many elements each has; the last may have fewer.")},
        begins={"size": 10},
    ),
    "range": Entry(
        "Makes an array of the numbers from a start to an end, both included.",
        "sequence, numbers, count, generate, times",
        Example({"start": 1, "end": 3}, has={"range": [1, 2, 3], "count": 3}),
        {
            "start": Note("The first number.", 0),
            "end": Note("The last number. There may be 9,999 of them.", 10),
            "step": Note("From one number to the next; a negative one counts down.", 1),
        },
        begins={"start": 0, "end": 10, "step": 1},
    ),
    "reverse": Entry(
        "Turns an array back to front.",
        "flip, backwards, invert",
        Example({}, _LETTERS, has={"reversed": ["c", "b", "a"]}),
    ),
    "sample": Entry(
        "Takes some elements of an array: at random, the first or the last.",
        "random, pick, draw, shuffle",
        Example({"count": 2, "method": "last"}, _LETTERS, has={"sample": ["b", "c"]}),
        {
            "count": Note("How many to take."),
            "method": Note("Which ones.", "random", choices=("random", "first", "last")),
        },
        begins={"count": 1},
    ),
    "compact": Entry(
        "Removes the nulls from an array.",
        "clean, remove empty, blank",
        Example({"remove_empty": True}, (["a", None, ""],), has={"compacted": ["a"], "removed": 2}),
        {"remove_empty": Note("Whether empty texts are removed too.", False)},
        begins={},
    ),
    "zip": Entry(
        "Pairs the elements of arrays by their places: the first ones together, the second ones together, and so on.",
        "pair, combine, side by side, merge",
        Example({"arrays": [[1, 2]]}, (["a", "b"],), has={"zipped": [["a", 1], ["b", 2]]}),
        {
            "arrays": Note("An array of the arrays to pair with the input."),
            "fill_missing": Note("What stands in where an array is shorter. Without it: null."),
            "remove_empty": UNUSED,
        },
        begins={},
    ),
    "transpose": Entry(
        "Swaps the rows and columns of an array of arrays.",
        "matrix, rotate, pivot",
        Example({}, ([[1, 2], [3, 4]],), has={"transposed": [[1, 3], [2, 4]]}),
    ),
}
