"""Renders a run as one HTML page with a timeline of client outcomes, leaders, and faults."""

from __future__ import annotations

import html
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, Final

WIDTH: Final = 1100
COLOURS: Final = ("#3b6ea8", "#c0712b", "#5a8f4e", "#8b5a9e", "#a8473b", "#4e8f8b", "#7a7a3b")

PAGE: Final = """<!doctype html><meta charset="utf-8"><title>{title}</title>
<style>body{{font:14px/1.5 system-ui;margin:2em;max-width:{width}px;color:#222}}svg{{width:100%;height:auto}}
text{{font:11px system-ui;fill:#444}}table{{border-collapse:collapse}}
td,th{{padding:.2em .8em;text-align:left;border-top:1px solid #ddd}}
.bad{{color:#a8201a}}@media(prefers-color-scheme:dark){{body{{background:#1b1d20;color:#ddd}}text{{fill:#aaa}}}}</style>
<h1>{title}</h1><p>{about}</p>{picture}<h2>Promises</h2><table><tr><th>workload<th>operations<th>verdict{rows}</table>"""


def page(
    events: Sequence[Mapping[str, Any]],
    verdicts: Mapping[str, Sequence[str]],
    *,
    title: str,
    about: str,
    regions: Mapping[int, str],
) -> str:
    """Return a self-contained HTML page. `regions` is keyed by host."""
    counts = Counter(event["workload"] for event in events if event["type"] in ("ok", "decided"))
    rows = "".join(
        f"<tr><td>{name}<td>{counts[name]}<td>"
        + ("held" if not wrong else f'<span class="bad">{"<br>".join(map(html.escape, wrong[:20]))}</span>')
        for name, wrong in verdicts.items()
    )
    return PAGE.format(
        title=html.escape(title),
        about=html.escape(about),
        picture=picture(events, regions),
        rows=rows,
        width=WIDTH,
    )


def picture(events: Sequence[Mapping[str, Any]], regions: Mapping[int, str]) -> str:
    """Draw the timeline: bars for ok, failed, and unknown operations per second, a p95 line, leaders, and faults."""
    seconds = int(max((event["at"] for event in events), default=0)) + 1
    x = WIDTH / seconds
    outcomes: dict[int, Counter[str]] = defaultdict(Counter)
    times: dict[int, list[float]] = defaultdict(list)
    begun: dict[tuple[str, str], float] = {}
    for event in events:
        if event["type"] == "invoke":
            begun[event["workload"], event["process"]] = event["at"]
        elif event["type"] in ("ok", "fail", "info"):
            outcomes[int(event["at"])][event["type"]] += 1
            if event["type"] == "ok":
                times[int(event["at"])].append(event["at"] - begun[event["workload"], event["process"]])
    most = max((sum(counts.values()) for counts in outcomes.values()), default=1)
    parts = []
    for second, counts in outcomes.items():
        top = 200.0
        for kind, colour in (("ok", "#5a8f4e"), ("fail", "#d9a53f"), ("info", "#a8473b")):
            height = 180 * counts[kind] / most
            top -= height
            parts.append(
                f'<rect x="{second * x:.1f}" y="{top:.1f}" width="{x * 0.9:.1f}" height="{height:.1f}" '
                f'fill="{colour}"/>'
            )
    slow = {second: sorted(values)[int(len(values) * 0.95)] for second, values in times.items()}
    points = " ".join(f"{s * x + x / 2:.1f},{200 - min(v, 5.0) * 36:.1f}" for s, v in sorted(slow.items()))
    parts.append(f'<polyline points="{points}" fill="none" stroke="#3b6ea8" stroke-width="1.5"/>')
    parts.append(
        f'<text x="2" y="12">{most} operations/s; green: ok, yellow: refused, red: unknown; '
        "line: p95, 5 s at the top</text>"
    )
    parts += _waits(events, x)
    names = list(dict.fromkeys(regions.values()))
    for event in events:
        if event["type"] == "leads":
            region = regions.get(event["node"], "")
            colour = COLOURS[(names.index(region) if region else event["node"]) % len(COLOURS)]
            parts.append(
                f'<rect x="{event["at"] * x:.1f}" y="206" width="{x * 0.3:.1f}" height="10" fill="{colour}">'
                f"<title>node {event['node']}{region and f' in {region}'}, term {event['term']}</title></rect>"
            )
    legend = "".join(
        f' <tspan fill="{colour}">■</tspan> {name}' for colour, name in zip(COLOURS, names, strict=False)
    )
    parts.append(f'<text x="2" y="230">above: who led{legend}. Below: what was done</text>')
    for row, event in enumerate(event for event in events if event["type"] == "fault"):
        place, height = event["at"] * x, 244 + row % 12 * 13
        parts.append(
            f'<line x1="{place:.1f}" x2="{place:.1f}" y1="20" y2="{height}" stroke="#999" stroke-dasharray="2 3"/>'
        )
        parts.append(
            f'<text x="{min(place + 3, WIDTH - 250):.1f}" y="{height}">{html.escape(event["value"])}</text>'
        )
    return f'<svg viewBox="0 0 {WIDTH} 410">{"".join(parts)}</svg>'


def _waits(events: Sequence[Mapping[str, Any]], x: float) -> list[str]:
    """Draw a dot at the start time of each request that waited over a second to be accepted."""
    waits = [event for event in events if event["type"] in ("decided", "undecided")]
    dots = [
        f'<circle cx="{event["began"] * x:.1f}" cy="{200 - min(event["value"], 10.0) * 16.5:.1f}" r="2.5" '
        f'fill="{"#a8201a" if event["value"] > 10 else "#8b5a9e"}"><title>{event["value"]:.1f} s</title></circle>'
        for event in waits
        if event["value"] > 1
    ]
    return [*dots, '<text x="2" y="26">dots: waits for a decision, 10 s at the top</text>'] if waits else []
