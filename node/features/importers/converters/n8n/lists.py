"""Converts the nodes that operate on the whole list of items, or that merge several lists."""

from __future__ import annotations

from typing import Final

from node.features.importers.converters.n8n.exports import (
    UnsupportedN8nNodeError,
    choice_parameter,
    literal_parameter,
    options_of,
    parameter_group,
    parameter_rows,
)
from node.features.importers.converters.n8n.expressions import is_computed, quoted
from node.features.importers.converters.n8n.node_builder import (
    ItemList,
    N8nNodeBuilder,
    concat_items,
    template,
)
from node.features.importers.converters.report import Tree

MERGED_MAX: Final = 10
_SEPARATORS: Final = (",", ", ", "\n", "", " ", "other")
_AGGREGATIONS: Final = ("count", "append", "average", "concatenate", "countUnique", "max", "min", "sum")
_JOINS: Final = ("keepMatches", "keepNonMatches", "keepEverything", "enrichInput1", "enrichInput2")


def _uses_dot_notation(options: Tree) -> bool:
    return not literal_parameter(options, "disableDotNotation", False)


def split_out(builder: N8nNodeBuilder) -> list[ItemList]:
    parameters = builder.parameters
    options = options_of(parameters, "disableDotNotation", "destinationFieldName", "includeBinary")
    if "$binary" in str(parameters.get("fieldToSplitOut")):
        raise UnsupportedN8nNodeError("Files (binary data) in items are not supported.")
    config = {
        "fields": parameters.get("fieldToSplitOut", ""),
        "into": options.get("destinationFieldName", ""),
        "include": choice_parameter(
            parameters, "include", "noOtherFields", "allOtherFields", "selectedOtherFields"
        ),
        "others": parameters.get("fieldsToInclude", ""),
        "dots": _uses_dot_notation(options),
    }
    builder.may_drop = True
    return [builder.for_each_item(f"n8nSplit(item, {builder.script(config)})")]


def aggregate(builder: N8nNodeBuilder) -> list[ItemList]:
    parameters = builder.parameters
    options = options_of(parameters, "disableDotNotation", "mergeLists", "keepMissing")
    if (
        choice_parameter(parameters, "aggregate", "aggregateIndividualFields", "aggregateAllItemData")
        == "aggregateAllItemData"
    ):
        include = choice_parameter(parameters, "include", "allFields", "specifiedFields", "allFieldsExcept")
        config = {
            "into": parameters.get("destinationFieldName", "data"),
            "only": parameters.get("fieldsToInclude", "") if include == "specifiedFields" else "",
            "without": parameters.get("fieldsToExclude", "") if include == "allFieldsExcept" else "",
        }
        return [builder.for_all_items(f"n8nGathered(items, {builder.script(config)})")]
    fields = [
        (row.get("fieldToAggregate", ""), row.get("outputFieldName", "") if row.get("renameField") else "")
        for row in parameter_rows(parameters, "fieldsToAggregate", "fieldToAggregate")
    ]
    config = {"fields": fields, "dots": _uses_dot_notation(options)}
    config |= {name: options.get(name, False) for name in ("mergeLists", "keepMissing")}
    return [builder.for_all_items(f"n8nAggregated(items, {builder.script(config)})")]


def sort(builder: N8nNodeBuilder) -> list[ItemList]:
    choice_parameter(builder.parameters, "type", "simple")
    dots = _uses_dot_notation(options_of(builder.parameters, "disableDotNotation"))
    fields = [
        (row.get("fieldName", ""), row.get("order", "ascending"))
        for row in parameter_rows(builder.parameters, "sortFieldsUi", "sortField")
    ]
    if not fields:
        raise UnsupportedN8nNodeError("It has no field to sort by.")
    return [builder.for_all_items(f"n8nSorted(items, {builder.script(fields)}, {quoted(dots)})")]


def limit(builder: N8nNodeBuilder) -> list[ItemList]:
    builder.reads_all_items = True
    is_last = choice_parameter(builder.parameters, "keep", "firstItems", "lastItems") == "lastItems"
    if is_computed(items_max := builder.parameters.get("maxItems")):
        items_max = builder.script(items_max)
        bounds = f"Math.max(0, items.length - {items_max})" if is_last else f"0, {items_max}"
        return [builder.for_all_items(f"items.slice({bounds})")]
    items_max = int(literal_parameter(builder.parameters, "maxItems", 1))
    return [
        builder.add_expression(
            f"slice({builder.items}, {-items_max if is_last and items_max else f'0, {items_max}'})"
        )
    ]


def remove_duplicates(builder: N8nNodeBuilder) -> list[ItemList]:
    parameters = builder.parameters
    choice_parameter(parameters, "operation", "removeDuplicateInputItems")
    options = options_of(parameters, "disableDotNotation", "removeOtherFields")
    compare = choice_parameter(parameters, "compare", "allFields", "allFieldsExcept", "selectedFields")
    named = {"allFieldsExcept": "fieldsToExclude", "selectedFields": "fieldsToCompare"}.get(compare, "")
    config = {"compare": compare, "names": parameters.get(named, ""), "dots": _uses_dot_notation(options)}
    config["removeOthers"] = bool(named) and literal_parameter(options, "removeOtherFields", False)
    return [builder.for_all_items(f"n8nDistinct(items, {builder.script(config)})")]


def summarize(builder: N8nNodeBuilder) -> list[ItemList]:
    parameters = builder.parameters
    options = options_of(
        parameters, "disableDotNotation", "outputFormat", "skipEmptySplitFields", "continueIfFieldNotFound"
    )
    choice_parameter(options, "outputFormat", "separateItems")
    fields = [
        {
            "aggregation": choice_parameter(row, "aggregation", *_AGGREGATIONS),
            "field": row.get("field", ""),
            "includeEmpty": row.get("includeEmpty", False),
            "separator": row.get("customSeparator", "") if separator == "other" else separator,
        }
        for row in parameter_rows(parameters, "fieldsToSummarize", "values")
        for separator in [choice_parameter(row, "separateBy", *_SEPARATORS)]
    ]
    config = {
        "fields": fields,
        "by": parameters.get("fieldsToSplitBy", ""),
        "dots": _uses_dot_notation(options),
        "skipEmpty": options.get("skipEmptySplitFields", False),
        "keysAsTexts": builder.node.type_version < 1.1,
        "mustFind": builder.node.type_version < 1.1
        and not literal_parameter(options, "continueIfFieldNotFound", False),
    }
    builder.may_drop = True
    return [builder.for_all_items(f"n8nSummarized(items, {builder.script(config)})")]


def merge(builder: N8nNodeBuilder) -> list[ItemList]:
    parameters, version = builder.parameters, builder.node.type_version
    count = int(literal_parameter(parameters, "numberInputs", 2))
    if not 2 <= count <= MERGED_MAX:
        raise UnsupportedN8nNodeError(f"It has fewer than two inputs, or more than {MERGED_MAX}.")
    builder.inputs_count = count
    lists = [*builder.inputs, *[ItemList()] * count][:count]
    mode = choice_parameter(
        parameters, "mode", "append", *(["combine", "chooseBranch"] if version >= 2 else [])
    )
    builder.reads_all_items = True
    if mode == "append":
        return [builder.add_expression(concat_items(lists).value)]
    builder.may_drop = True
    if mode == "chooseBranch":
        return [builder.add_expression(_branch(builder, lists))]
    if is_computed(parameters):
        raise UnsupportedN8nNodeError("Its parameters are computed; they must be literal values.")
    code = f"return {_combine_script(builder)};"
    return [builder.run(code, items=[template(each.value) for each in lists])]


def _branch(builder: N8nNodeBuilder, lists: list[ItemList]) -> str:
    output = choice_parameter(builder.parameters, "output", "specifiedInput", "input1", "input2", "empty")
    number = 2 if output == "input2" else int(literal_parameter(builder.parameters, "useDataOfInput", 1))
    if not 1 <= number <= len(lists):
        raise UnsupportedN8nNodeError("It chooses an input that it does not have.")
    all_came = " && ".join(f"length({each.value}) > 0" for each in lists[:2])
    return f"{all_came} ? {'[{json: {} }]' if output == 'empty' else lists[number - 1].value} : []"


def _combine_script(builder: N8nNodeBuilder) -> str:
    parameters = builder.parameters
    options = options_of(
        parameters,
        "clashHandling",
        "includeUnpaired",
        "multipleMatches",
        "disableDotNotation",
        "fuzzyCompare",
    )
    handling = parameter_group(options, "clashHandling", "values")
    if literal_parameter(options, "fuzzyCompare", False) or literal_parameter(
        handling, "overrideEmpty", False
    ):
        raise UnsupportedN8nNodeError("Its options fuzzyCompare and overrideEmpty are not supported.")
    if builder.node.type_version >= 3:
        by = choice_parameter(parameters, "combineBy", "combineByFields", "combineByPosition", "combineAll")
    else:
        by = choice_parameter(parameters, "combinationMode", "mergeByFields", "mergeByPosition", "multiplex")
    resolve = choice_parameter(
        handling, "resolveClash", "preferLast", "preferInput1", "preferInput2", "addSuffix"
    )
    clash = {
        "resolve": resolve,
        "shallow": literal_parameter(handling, "mergeMode", "deepMerge") == "shallowMerge",
    }
    if resolve == "addSuffix" and by != "combineByPosition":
        raise UnsupportedN8nNodeError(
            "Suffixes for clashing fields are supported only when combining by position, in version 3 or "
            "later."
        )
    if by.endswith("Position"):
        if resolve == "preferInput2" and literal_parameter(parameters, "numberInputs", 2) > 2:
            raise UnsupportedN8nNodeError("Preferring the second of more than two inputs is not supported.")
        unpaired, passes_one_on = (
            literal_parameter(options, "includeUnpaired", False),
            by == "mergeByPosition",
        )
        return f"n8nByPosition(input.items, {quoted(clash)}, {quoted(unpaired)}, {quoted(passes_one_on)})"
    if not by.endswith("Fields"):
        return f"input.items[0].flatMap((a) => input.items[1].map((b) => n8nJoined([a, b], {quoted(clash)})))"
    join = choice_parameter(parameters, "joinMode", *_JOINS)
    if join == "enrichInput2" and handling:
        raise UnsupportedN8nNodeError(
            "This clash handling is not supported when combining by matching fields."
        )
    config = {
        "fields": _match_fields(builder),
        "join": join,
        "from": choice_parameter(parameters, "outputDataFrom", "both", "input1", "input2"),
        "dots": _uses_dot_notation(options),
        "onlyFirst": choice_parameter(options, "multipleMatches", "all", "first") == "first",
        "clash": clash,
    }
    return f"n8nByFields(input.items, {builder.script(config)})"


def _match_fields(builder: N8nNodeBuilder) -> list[tuple[str, str]]:
    parameters = builder.parameters
    if builder.node.type_version < 3 or literal_parameter(parameters, "advanced", False):
        pairs = [
            (literal_parameter(row, "field1", ""), literal_parameter(row, "field2", ""))
            for row in parameter_rows(parameters, "mergeByFields", "values")
        ]
    else:
        pairs = [
            (name.strip(), name.strip())
            for name in literal_parameter(parameters, "fieldsToMatchString", "").split(",")
        ]
    if not pairs or not all(first and second for first, second in pairs):
        raise UnsupportedN8nNodeError("It has no fields to match.")
    return pairs
