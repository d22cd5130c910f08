"""What a gallery shows of a template, and what a template has to be to stand in one."""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct

from workflow.templates.needs import Needs, needs_of, steps_in
from workflow.templates.parameters import parameters_of
from workflow.templates.template import Template, TemplateInvalid

tags_max: Final = 20
needs_max: Final = 100
drawn_steps_max: Final = 40
"""A card has the first ones."""
_DRAWN_EDGES_MAX: Final = 80
_NAME_CHARS_MAX: Final = 100
_CHARS_MAX: Final = {"title": 200, "description": 1000, "version": 50, "licence": 100, "withdrawn": 1000}
_TAG_CHARS_MAX: Final = 40


class DrawnStep(Struct, frozen=True):
    """`type` of a `task`: that of its step."""

    id: str
    type: str


class DrawnEdge(Struct, frozen=True):
    """Between two steps that are drawn."""

    source: str
    target: str


class Graph(Struct, frozen=True):
    """Enough for a small picture. `steps_total` counts also those that are left out."""

    nodes: list[DrawnStep]
    edges: list[DrawnEdge]
    steps_total: int


class Card(Struct, frozen=True):
    """`withdrawn`: why; "": it is not."""

    name: str
    title: str
    description: str
    version: str
    hash: str
    tags: tuple[str, ...]
    licence: str
    withdrawn: str
    needs: Needs
    graph: Graph


def card_of(template: Template) -> Card:
    """Runs no schema and no expression, and needs no package. Raises TemplateInvalid."""
    name, about = template.name, template.about
    _check_about(template)
    check_readme(name, template.readme)
    if not steps_in(template.workflow):
        raise TemplateInvalid(f"{name}/workflow.json has no steps: a workflow lists them under `nodes`")
    parameters_of(template)
    needs = needs_of(template.workflow, about.schedule)
    named = [*needs.packages, *needs.secrets, *needs.clients, *needs.python, *needs.workflows, *needs.systems]
    named += [each.name for each in needs.connections]
    if len(named) > needs_max or any(len(each) > 2 * _NAME_CHARS_MAX for each in named):
        text = f"{name}/workflow.json needs more than {needs_max} things, or names one by over 200 characters"
        raise TemplateInvalid(f"{text} (limit: needs_max): divide it")
    tags = tuple(dict.fromkeys(tag.strip().lower() for tag in about.tags))
    return Card(
        *(name, about.title, about.description, about.version, template.hash, tags, about.licence),
        *(about.withdrawn, needs, _graph_of(template)),
    )


def texts_of(card: Card) -> tuple[str, str, str]:
    """What it is found by; see `search.index_of`."""
    types = " ".join(step.type for step in card.graph.nodes if "." in step.type)
    return (
        f"{card.title} {card.name}",
        " ".join((*card.tags, *card.needs.systems)),
        f"{card.description} {types}",
    )


def check_readme(name: str, text: str) -> None:
    """HTML that is shown as code is none. Raises TemplateInvalid."""
    if "<" not in text:
        return
    from markdown_it import MarkdownIt

    for block in MarkdownIt("commonmark").parse(text):
        for token in (block, *(block.children or ())):
            if token.type in ("html_block", "html_inline"):
                line = block.map[0] + 1 if block.map else 1
                raise TemplateInvalid(
                    f"{name}/README.md has HTML from line {line} on, {token.content.strip()[:40]!r}: write Markdown, "
                    "or put it between backticks"
                )


def _check_about(template: Template) -> None:
    about, file = template.about, f"{template.name}/template.json"
    if not about.title.strip():
        raise TemplateInvalid(f"{file}: its title is empty")
    for field, most in _CHARS_MAX.items():
        if len(getattr(about, field)) > most:
            raise TemplateInvalid(f"{file}: `{field}` may have {most} characters; say more in README.md")
    if len(about.tags) > tags_max or not all(0 < len(tag.strip()) <= _TAG_CHARS_MAX for tag in about.tags):
        raise TemplateInvalid(
            f"{file}: it may have {tags_max} tags, each of 1 to {_TAG_CHARS_MAX} characters"
        )


def _graph_of(template: Template) -> Graph:
    steps = steps_in(template.workflow)
    nodes = [DrawnStep(_short(step.get("id")), _type_of(step)) for step in steps[:drawn_steps_max]]
    ids, given = {each.id for each in nodes}, template.workflow.get("edges")
    ends = [
        (_short(edge.get("source")), _short(edge.get("target")))
        for edge in (given if isinstance(given, list) else ())
        if isinstance(edge, dict)
    ]
    edges = [DrawnEdge(*each) for each in dict.fromkeys(ends) if ids.issuperset(each)]
    return Graph(nodes, edges[:_DRAWN_EDGES_MAX], len(steps))


def _type_of(step: dict[str, Any]) -> str:
    data = step.get("data")
    own = data.get("step") if step.get("type") == "task" and isinstance(data, dict) else None
    return _short(own or step.get("type"))


def _short(name: Any) -> str:
    return name[:_NAME_CHARS_MAX] if isinstance(name, str) else ""
