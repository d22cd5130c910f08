"""Builds the gallery card of a template, and validates that the template can be listed in a gallery."""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct

from node.features.templates.format.parameters import parameters_of
from node.features.templates.format.requirements import WorkflowRequirements, steps_in, workflow_requirements
from node.features.templates.format.template import Template, TemplateInvalid
from node.language.versions.calls import find_handlers

tags_max: Final = 20
needs_max: Final = 100
preview_steps_max: Final = 40
"""The preview on a card shows only this many steps, counted from the first."""
_PREVIEW_EDGES_MAX: Final = 80
_NAME_CHARS_MAX: Final = 100
_CHARS_MAX: Final = {"title": 200, "description": 1000, "version": 50, "licence": 100, "withdrawn": 1000}
_TAG_CHARS_MAX: Final = 40


class PreviewStep(Struct, frozen=True):
    """A step in a card's preview. For a `task` step, `type` is the step type that the task runs."""

    id: str
    type: str


class PreviewEdge(Struct, frozen=True):
    """An edge between two steps that are both in the preview."""

    source: str
    target: str


class PreviewGraph(Struct, frozen=True):
    """The data for a thumbnail of a workflow. `steps_total` includes the omitted steps."""

    nodes: list[PreviewStep]
    edges: list[PreviewEdge]
    steps_total: int


class TemplateCard(Struct, frozen=True):
    """The summary of a template that the gallery shows.

    `withdrawn` is the reason why the template was withdrawn, or empty if it was not.
    """

    name: str
    title: str
    description: str
    version: str
    hash: str
    tags: tuple[str, ...]
    licence: str
    withdrawn: str
    needs: WorkflowRequirements
    graph: PreviewGraph


def build_card(template: Template) -> TemplateCard:
    """Validate a template and return its card.

    Evaluates no schemas or expressions, and needs no installed packages. Raises `TemplateInvalid`.
    """
    name, about = template.name, template.about
    _check_metadata(template)
    check_readme(name, template.readme)
    if not steps_in(template.workflow):
        raise TemplateInvalid(f"{name}/workflow.json has no steps: list them under `nodes`")
    parameters_of(template)
    needs = workflow_requirements(template.workflow, about.schedule)
    named = [*needs.packages, *needs.secrets, *needs.clients, *needs.python, *needs.workflows, *needs.systems]
    named += [each.name for each in needs.connections]
    if len(named) > needs_max or any(len(each) > 2 * _NAME_CHARS_MAX for each in named):
        text = (
            f"{name}/workflow.json has more than {needs_max} requirements, or one whose name is over 200 "
            "characters"
        )
        raise TemplateInvalid(f"{text} (limit: needs_max): split the workflow")
    tags = tuple(dict.fromkeys(tag.strip().lower() for tag in about.tags))
    return TemplateCard(
        *(name, about.title, about.description, about.version, template.hash, tags, about.licence),
        *(about.withdrawn, needs, _preview_graph(template)),
    )


def searchable_texts(card: TemplateCard) -> tuple[str, str, str]:
    """Return the card's title, tags and remaining text, as `search.build_word_index` expects them."""
    types = " ".join(step.type for step in card.graph.nodes if "." in step.type)
    return (
        f"{card.title} {card.name}",
        " ".join((*card.tags, *card.needs.systems)),
        f"{card.description} {types}",
    )


def check_readme(name: str, text: str) -> None:
    """Raise `TemplateInvalid` if the README contains HTML outside of code spans and code blocks."""
    if "<" not in text:
        return
    from markdown_it import MarkdownIt

    for block in MarkdownIt("commonmark").parse(text):
        for token in (block, *(block.children or ())):
            if token.type in ("html_block", "html_inline"):
                line = block.map[0] + 1 if block.map else 1
                raise TemplateInvalid(
                    f"{name}/README.md contains HTML at line {line}, {token.content.strip()[:40]!r}: use "
                    "Markdown, or put the HTML in backticks"
                )


def _check_metadata(template: Template) -> None:
    about, file = template.about, f"{template.name}/template.json"
    if not about.title.strip():
        raise TemplateInvalid(f"{file}: the title is empty")
    for field, limit in _CHARS_MAX.items():
        if len(getattr(about, field)) > limit:
            raise TemplateInvalid(
                f"{file}: `{field}` can have at most {limit} characters; put the details in README.md"
            )
    if len(about.tags) > tags_max or not all(0 < len(tag.strip()) <= _TAG_CHARS_MAX for tag in about.tags):
        raise TemplateInvalid(
            f"{file}: a template can have at most {tags_max} tags, each of 1 to {_TAG_CHARS_MAX} characters"
        )


def _preview_graph(template: Template) -> PreviewGraph:
    steps = steps_in(template.workflow)
    nodes = [
        PreviewStep(_truncate_name(step.get("id")), _type_of(step)) for step in steps[:preview_steps_max]
    ]
    ids, given = {each.id for each in nodes}, template.workflow.get("edges")
    ends = [
        (_truncate_name(edge.get("source")), _truncate_name(edge.get("target")))
        for edge in (given if isinstance(given, list) else ())
        if isinstance(edge, dict)
    ]
    ends += [
        (_truncate_name(owner), _truncate_name(first))
        for owner, first in find_handlers(template.workflow)
        if owner
    ]
    edges = [PreviewEdge(*each) for each in dict.fromkeys(ends) if ids.issuperset(each)]
    return PreviewGraph(nodes, edges[:_PREVIEW_EDGES_MAX], len(steps))


def _type_of(step: dict[str, Any]) -> str:
    data = step.get("data")
    own = data.get("step") if step.get("type") == "task" and isinstance(data, dict) else None
    return _truncate_name(own or step.get("type"))


def _truncate_name(name: Any) -> str:
    return name[:_NAME_CHARS_MAX] if isinstance(name, str) else ""
