"""The HTML pages of an export. They have no scripts and load no external resources. All text is escaped here."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from html import escape
from typing import Any, Final

from node.api.responses.render import time_text
from node.features.privacy.subject_requests.execution_values import LocatedValue, place_text

_FILE: Final = re.compile(r"files/[0-9]+-[\w.-]+")
_STYLE: Final = """
:root{color-scheme:light dark}
body{font:16px/1.5 system-ui,sans-serif;max-width:56rem;margin:3rem auto;padding:0 1rem;overflow-wrap:anywhere}
h1{font-size:1.6rem;font-weight:600;margin-bottom:0}
h2{font-size:1.1rem;font-weight:600;margin:2.5rem 0 0}
p{margin:.2rem 0 .8rem}
dt,.quiet{opacity:.72}
dl{display:grid;grid-template-columns:min(14rem,35%) 1fr;gap:0 1rem;margin:0;padding:.35rem 0;
border-top:1px solid #8884}
dd{margin:0;white-space:pre-wrap;unicode-bidi:plaintext;min-width:0}
dd dl{grid-template-columns:fit-content(40%) 1fr;border:0;padding:0}
ol{margin:0;padding-left:1.8rem}
nav{margin-top:2rem}
"""


def page_file_name(page: int) -> str:
    """Return the file name of a page. Pages are numbered from 1."""
    return "index.html" if page == 1 else f"page-{page}.html"


def render_index(summary: Mapping[str, Any], body: str, pages: int) -> str:
    """Render the first page, which has the summary."""
    is_login = "login" in summary
    title = f"Records of {summary['login']}" if is_login else f"Data about {summary['subject']}"
    facts = _login_facts(summary) if is_login else _facts(summary)
    made = (
        f'<p class="quiet">As of {_format_time(summary["made_at"])}. Times are UTC. Machine-readable '
        'version: <a href="data.json">data.json</a>.</p>'
    )
    rows = "".join([_row(name, escape(text)) for name, text in facts.items() if text])
    links = " ".join([f'<a href="{page_file_name(page)}">{page}</a>' for page in range(2, pages + 1)])
    more = f"<nav>Continued on page {links}</nav>" if links else ""
    return _page(title, made + rows + body + more)


def render_later_page(page: int, body: str, *, is_last: bool) -> str:
    """Render a page other than the first."""
    following = "" if is_last else f' · <a href="{page_file_name(page + 1)}">Next page</a>'
    return _page(f"Page {page}", f'{body}<nav><a href="index.html">First page</a>{following}</nav>')


def render_entry(fields: Mapping[str, Any]) -> str:
    """Render the heading of an execution, a key-value entry or a change request."""
    titles = {"kept_value": "Stored value", "call": "Request awaiting approval"}
    title = titles.get(fields["kind"]) or fields["workflow_id"] or "Process"
    notes = [
        fields["id"],
        fields["status"],
        fields["presence"] == "in_backups" and "deleted from this system; backups may still contain it",
        fields["hosts"] and f"sent to {', '.join(fields['hosts'])}",
        *[f"{name} data retained until {until[:10]}" for name, until in fields["kept_until"].items()],
        *[f"{name} data erased {at[:10]}" for name, at in fields["erased"].items()],
    ]
    when = f", {_format_time(fields['since'])}" if fields["since"] else ""
    return f'<h2>{escape(title)}{when}</h2><p class="quiet">{escape(" · ".join(filter(None, notes)))}</p>\n'


def render_value(piece: LocatedValue, html: str) -> str:
    """Render the row for a value, given the `html` from `render_json`."""
    return _row(place_text(piece.place, piece.name), html)


def render_omissions(places: Iterable[tuple[str, str]]) -> str:
    """Render the row that lists the omitted values."""
    named = ", ".join([place_text(*each) for each in places])
    return _row("left out", escape(f"Data that may also be about other people, in: {named}"))


def render_record(fields: Mapping[str, Any]) -> str:
    """Render the row for an audit record."""
    return _row(
        _format_time(time_text(fields["at"] / 1000)),
        render_json({name: each for name, each in fields.items() if name not in ("at", "salt", "number")}),
    )


def render_json(found: Any) -> str:
    """Render a JSON value as HTML."""
    if found is None or found in ("", [], {}):
        return '<span class="quiet">empty</span>'
    if isinstance(found, bool):
        return "yes" if found else "no"
    if isinstance(found, list):
        return f"<ol>{''.join([f'<li>{render_json(each)}</li>' for each in found])}</ol>"
    if not isinstance(found, dict):
        return escape(str(found))
    if "holds" in found and _FILE.fullmatch(path := str(found.get("$file"))):
        return f'<a href="{path}">{escape(str(found.get("name") or path))}</a>'
    items = [f"<dt>{escape(name)}</dt><dd>{render_json(each)}</dd>" for name, each in found.items()]
    return f"<dl>{''.join(items)}</dl>"


def _login_facts(summary: Mapping[str, Any]) -> dict[str, str]:
    return {
        "Records, newest first": str(summary["counts"]["records"]),
        "Omitted partitions, whose records must stay in other regions": ", ".join(
            summary["omitted_partitions"]
        ),
    }


def _facts(summary: Mapping[str, Any]) -> dict[str, str]:
    totals = summary["totals"]
    runs = [
        f"{each['workflow_id'] or 'without a name'} ({each['executions']})" for each in totals["workflows"]
    ]
    kinds = [
        each["name"]
        + (f" ({each['about']})" if each["about"] else "")
        + (
            ""
            if each["keep_s"] is None
            else f": erased {_format_duration(each['keep_s'])} after a process has ended"
        )
        for each in summary["classes"]
    ]
    return {
        "Limited to": summary["workflow_id"] or "",
        "Processes": ", ".join(runs) or "none",
        "Stored values": str(totals["kept_values"] or ""),
        "Pending requests": str(totals["calls"] or ""),
        "Since": (totals["since"] or "")[:10],
        "Kinds of data": "\n".join(kinds),
        "Sent to": ", ".join(totals["hosts"]),
        "Processes are retained": f"{_format_duration(summary['history_keep_s'])} after they end",
        "Not included": f"{totals['hidden']} that the author of this export is not allowed to read"
        if totals["hidden"]
        else "",
    }


def _format_duration(seconds: float) -> str:
    unit, name = next(
        each for each in ((86400, "day"), (3600, "hour"), (1, "second")) if max(seconds, 1) >= each[0]
    )
    return f"{seconds / unit:.4g} {name}{'' if seconds == unit else 's'}"


def _format_time(timestamp: str) -> str:
    return timestamp[:16].replace("T", " ")


def _row(name: str, html: str) -> str:
    return f"<dl><dt>{escape(name)}</dt><dd>{html}</dd></dl>\n"


def _page(title: str, body: str) -> str:
    return (
        '<!doctype html>\n<html lang="en"><head><meta charset="utf-8">'
        """<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">"""
        f'<meta name="viewport" content="width=device-width,initial-scale=1"><title>{escape(title)}</title>'
        f"<style>{_STYLE}</style></head>\n<body><main><h1>{escape(title)}</h1>\n{body}</main></body></html>\n"
    )
