"""Renders a report as one HTML page without scripts or external resources. All text is escaped here.

The colours match the console (web/src/style/base.css).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from html import escape
from itertools import groupby
from typing import Final

from node.features.audit.compliance.findings import ProcessingActivity
from node.features.audit.compliance.grouping import ExceptionGroup
from node.features.audit.compliance.report import RESULTS, ComplianceCheckOutcome, ComplianceReport

_STYLE: Final = """
:root{color-scheme:light dark;--ground:#f5f6f8;--surface:#fff;--line:#e2e5eb;--text:#181c25;--muted:#586173;
--accent:#4350cc;--holds:#0f7548;--exceptions:#c02626;--not_ours:#626b7c;--wait:#8f5507}
@media screen and (prefers-color-scheme:dark){:root{--ground:#0d0f13;--surface:#13161c;--line:#252a34;--text:#e6e9f0;
--muted:#99a2b4;--accent:#929cff;--holds:#4fc58c;--exceptions:#ff8080;--not_ours:#939cac;--wait:#e9b355}}
*{box-sizing:border-box}
html{font:14px/1.45 Inter,system-ui,sans-serif;color:var(--text);background:var(--ground)}
body{max-width:66rem;margin:2rem auto;padding:0 1rem;overflow-wrap:anywhere}
h1{font-size:1.7rem;font-weight:620;letter-spacing:-.01em;margin:1.4rem 0 .2rem}
h2{font-size:1.15rem;font-weight:620;margin:2.2rem 0 .6rem;break-after:avoid}
h3{font-size:1rem;font-weight:560;margin:0}
p{margin:.3rem 0}a{color:var(--accent);text-decoration:none}
code,.record{font:.9em "JetBrains Mono",ui-monospace,Menlo,Consolas,monospace}
.quiet,th,dt{color:var(--muted)}
.first{margin:0;color:var(--muted)}
.first.lacks{color:var(--wait);font-weight:620;border:1px solid;border-radius:8px;padding:.6rem .9rem}
.card{background:var(--surface);border:1px solid var(--line);border-radius:8px}
.counts{display:flex;flex-wrap:wrap;gap:.8rem;margin:1.2rem 0}.counts div{flex:1;padding:.7rem .9rem}
.counts b{display:block;font-size:1.7rem;font-weight:620;line-height:1.2}
dl{display:grid;grid-template-columns:7rem 1fr;gap:.15rem 1rem;margin:1rem 0}dd{margin:0}
.check{padding:.75rem .9rem}.check+.check{border-top:1px solid var(--line)}
.head{display:grid;grid-template-columns:8rem 1fr;gap:0 .8rem;break-inside:avoid}
.head p{margin:.15rem 0 0;font-size:.92rem}
.result{font-weight:620;white-space:nowrap}
.holds{color:var(--holds)}.exceptions{color:var(--exceptions)}.not_ours,.nothing_to_test{color:var(--not_ours)}
table{width:100%;border-collapse:collapse;font-size:.92rem}
th{text-align:left;font-weight:500;white-space:nowrap}
th,td{padding:.3rem .9rem .3rem 0;vertical-align:top}td{border-top:1px solid var(--line);unicode-bidi:plaintext}
tr{break-inside:avoid}.table{padding:.4rem .9rem;overflow-x:auto}
.table td{overflow-wrap:break-word}.table td:first-child{white-space:nowrap}
.heading{font-size:1.05rem}
.cases{margin:.4rem 0 0 8.8rem}.cases table{table-layout:fixed}
.cases th:nth-child(1){width:7rem}.cases th:nth-child(2){width:11rem}.cases th:nth-child(3){width:22%}
.cases th:last-child{width:auto}h2+.quiet{break-after:avoid}
.ways td:first-child{white-space:normal}.ways table{table-layout:fixed}
@media(max-width:44rem){.head{grid-template-columns:1fr}.cases{margin-left:0;overflow-x:auto}
.cases table,.ways table{min-width:36rem}}
@page{margin:16mm 14mm;@bottom-right{content:counter(page) " / " counter(pages);font:8pt system-ui,sans-serif}}
@media print{html{font-size:9.5pt;background:none}body{margin:0;padding:0;max-width:none}a{color:inherit}
section.card,.table{border-width:1px 0 0;border-radius:0}.check,.table{padding-left:0;padding-right:0;overflow:visible}
.head{grid-template-columns:8rem 1fr}.head:has(+.cases){break-after:avoid}.cases{margin-left:8.8rem;overflow:visible}}
"""
_RECORDS_SHOWN_MAX: Final = 5
_CONTENT_SECURITY_POLICY: Final = "default-src 'none'; style-src 'unsafe-inline'"


def render_html(report: ComplianceReport) -> str:
    """Return the content of `index.html`."""
    coverage, period = report.coverage, f"{report.first_day} to {report.last_day}"
    counts = [
        f'<div class="card"><b class="{result if report.counts[result] else "quiet"}">'
        f"{report.counts[result]}</b>{name}</div>"
        for result, name in zip(
            RESULTS, ("with exceptions", "hold", "nothing to test", "not ours"), strict=True
        )
    ]
    parts = [
        f"<h1>{escape(report.title)}</h1>",
        f'<div class="heading">{_definitions({name: escape(text) for name, text in report.heading.items()})}</div>',
        f'<p class="first{"" if coverage.is_whole else " lacks"}">{escape(coverage.text)}</p>',
        f'<p class="quiet">{len(report.checks)} checks of Thaiyyal Node</p>',
        f'<div class="counts">{"".join(counts)}</div>',
        _facts(report),
        *(f'<p class="quiet">{escape(note)}</p>' for note in report.notes),
    ]
    for topic, checks in groupby(report.checks, lambda check: check.topic):
        body = "\n".join(_check(check, with_tenant=report.tenant is None) for check in checks)
        parts.append(f'<h2>{escape(topic)}</h2>\n<section class="card">\n{body}\n</section>')
    parts.append(_interventions(report))
    if report.processing is not None:
        parts.append(_processing(report.processing, report.state_of))
    parts.append(_controls(report))
    head = (
        '<meta charset="utf-8"><meta name="viewport" content="width=device-width,initial-scale=1">'
        f'<meta http-equiv="Content-Security-Policy" content="{_CONTENT_SECURITY_POLICY}">'
        f"<title>{escape(report.title)}, {period}</title><style>{_STYLE}</style>"
    )
    return "\n".join(
        ["<!doctype html>", f'<html lang="en"><head>{head}</head><body>', *parts, "</body></html>\n"]
    )


def _facts(report: ComplianceReport) -> str:
    coverage = report.coverage
    facts = {
        "Cluster": f"<code>{escape(report.cluster)}</code>",
        "Tenant": escape(report.tenant or "all tenants and the cluster"),
    }
    if coverage.hash is not None:
        facts["Records"] = (
            f"{coverage.first} to {coverage.last}; the chain hash at the last record is <code>{coverage.hash}</code>"
        )
    facts["Signature"] = (
        "<code>thaiyyal-node audit compliance verify FOLDER --ca ca.crt</code> verifies the signature and all files"
    )
    return _definitions(facts)


def _definitions(facts: Mapping[str, str]) -> str:
    """Return a definition list. The values are HTML."""
    return f"<dl>{''.join(f'<dt>{name}</dt><dd>{text}</dd>' for name, text in facts.items())}</dl>"


def _result(check: ComplianceCheckOutcome) -> str:
    count = check.exceptions_count
    text = f"{count} exception{'s' if count > 1 else ''}" if count else RESULTS[check.result]
    return f'<span class="result {check.result}">{text}</span>'


def _check(check: ComplianceCheckOutcome, *, with_tenant: bool) -> str:
    head = (
        f'<div class="head">{_result(check)}<div><h3>{escape(check.says)}</h3>'
        f'<p class="quiet">{escape(f"{check.evidence} {check.limit}".strip())}</p>'
        f'<p class="quiet"><code>{check.id}</code> · {escape(", ".join(check.controls))}</p></div></div>'
    )
    rows: list[tuple[str, ...]] = [
        (
            _records(group),
            _lines([_time(group.first_at)], f"to {_time(group.last_at)}" * (group.last_at != group.first_at)),
            _lines([group.who], f"tenant {group.tenant}" if with_tenant and group.tenant else ""),
            f"<b>{group.count} times:</b> " * (group.count > 1) + escape(group.what),
        )
        for group in check.exception_groups
    ]
    columns: tuple[str, ...] = ("Record", "Time", "Who", "What")
    if not any(row[1] or row[2] for row in rows):
        columns, rows = ("Record", "What"), [(row[0], row[3]) for row in rows]
    more = check.ungrouped_count
    rest = f'<p class="exceptions">And {more} more, which are not listed.</p>' if more else ""
    cases = f'<div class="cases">{_table(columns, rows)}{rest}</div>' if rows else ""
    return f'<div class="check" id="{check.id}">{head}{cases}</div>'


def _records(group: ExceptionGroup) -> str:
    shown = group.records[:_RECORDS_SHOWN_MAX]
    text = ", ".join(map(str, shown)) + " …" * (len(shown) < group.count) if shown else "none"
    return f'<span class="record">{text}</span>'


def _time(at: str | None) -> str:
    return (at or "")[:19].replace("T", " ")


def _interventions(report: ComplianceReport) -> str:
    title = '<h2 id="interventions">List of manual interventions</h2>'
    if not report.interventions:
        return f"{title}<p>The audit log has no manual interventions in this period.</p>"
    rows = [
        (
            f'<span class="record">{each.record}</span>',
            _time(each.at),
            _lines([each.who], f"tenant {each.tenant}" if report.tenant is None else ""),
            escape(each.what),
            _lines(each.approved_by) or '<span class="exceptions">Nobody</span>',
        )
        for each in report.interventions
    ]
    more = report.interventions_count - len(rows)
    rest = f"<p>And {more} more, which are not listed.</p>" if more else ""
    table = _table(("Record", "Time", "Who", "What", "Approved by"), rows)
    return f'{title}<div class="card table">{table}{rest}</div>'


def _processing(activities: Sequence[ProcessingActivity], day: str | None) -> str:
    if not activities:
        return "<h2>Record of processing</h2><p>No workflow has classified data.</p>"
    rows = [
        (
            _lines([each.workflow], f"version {each.version}, tenant {each.tenant}", each.purpose),
            _lines([each.data_class], *(f"about {subject}" for subject in each.subjects)),
            _lines(each.seen_by),
            _lines(each.goes_to or ["nowhere"]),
            escape(each.kept),
        )
        for each in activities
    ]
    table = _table(
        ("Workflow and purpose", "Data class", "Who can read it", "Recipients", "Retention"),
        rows,
    )
    about = (
        "This table covers the last version of each registered workflow up to the period's end, with the "
        f"classifications and rules as of {day}. It excludes unclassified data and inline workflows."
    )
    return (
        f'<h2>Record of processing</h2><p class="quiet">{about}</p><div class="card table ways">{table}</div>'
    )


def _controls(report: ComplianceReport) -> str:
    checks = {check.id: check for check in report.checks}
    rows = [
        (
            escape(control.id),
            escape(control.about),
            "<br>".join(
                f'<a href="#{id}"><code>{id}</code></a> {_result(checks[id])}' for id in control.checks
            ),
        )
        for control in report.controls
    ]
    return f'<h2>By control</h2><div class="card table">{_table(("Control", "About", "Checks"), rows)}</div>'


def _lines(texts: Iterable[str], *quiet: str) -> str:
    below = [f'<span class="quiet">{escape(text)}</span>' for text in quiet if text]
    return "<br>".join([*map(escape, filter(None, texts)), *below])


def _table(columns: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return an HTML table. The cells must already be HTML."""
    head = "".join(f"<th>{name}</th>" for name in columns)
    body = "\n".join(f"<tr>{''.join(f'<td>{cell}</td>' for cell in row)}</tr>" for row in rows)
    return f"<table><thead><tr>{head}</tr></thead><tbody>\n{body}\n</tbody></table>"
