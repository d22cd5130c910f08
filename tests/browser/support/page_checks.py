"""Locators for page content, and checks of accessibility and layout. The page must have loaded axe-core."""

from __future__ import annotations

from typing import Any

WIDE = {"width": 1280, "height": 720}
FAULTS = """async (place) => {
    const faults = [...document.querySelector(place).querySelectorAll("img")].map((image) => image.outerHTML)
    const repeated = ["tbody tr:nth-child(n + 4):not(:has(.bad))", ".table-names button:nth-of-type(n + 3)"]
    const context = { include: [place], exclude: repeated }
    for (const [theme, only] of [["dark", { runOnly: ["color-contrast"] }], ["light", {}]]) {
        document.documentElement.dataset.theme = theme
        const options = { resultTypes: ["violations"], preload: false, ...only }
        for (const { id, impact, nodes } of (await axe.run(context, options)).violations)
            faults.push(`${theme}, ${impact}, ${id}: ${nodes[0].html}`)
    }
    return faults
}"""


def check_page(page: Any, place: str = "main") -> None:
    """Check the page for injected HTML, axe-core violations of any impact, and overflow at phone width.

    In the dark theme, only the colours are checked.
    """
    faults = page.evaluate(FAULTS, place)
    assert faults == [], faults
    page.set_viewport_size(WIDE | {"width": 390})
    beyond = page.locator(place).evaluate("(one) => one.scrollWidth - one.clientWidth")
    page.set_viewport_size(WIDE)
    assert beyond <= 0


def rows(page: Any, name: str) -> Any:
    return page.get_by_role("region", name=name, exact=True).locator("tbody tr:not([aria-hidden])")


def fact(page: Any, name: str) -> Any:
    return page.locator(f".fact:has(dt:text-is('{name}')) dd")
