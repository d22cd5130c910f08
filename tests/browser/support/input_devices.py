"""Drives the console with a mouse or with the keyboard only, using only actions that a real user could take."""

from __future__ import annotations

from playwright.sync_api import Locator, Page, expect

from tests.browser.support.editor_actions import panel, step_on

TABS_MAX = 120
KEY_TOWARDS = """(one) => {
    const isBehind = one.compareDocumentPosition(document.activeElement) & Node.DOCUMENT_POSITION_FOLLOWING
    return one === document.activeElement ? "" : isBehind ? "Shift+Tab" : "Tab"
}"""


class Mouse:
    """A user who clicks, and types one character at a time."""

    def __init__(self, page: Page) -> None:
        self.page = page

    def use(self, control: Locator) -> None:
        control.click()

    def enter(self, field: Locator) -> None:
        field.click()

    def open_palette(self) -> None:
        beside = self.page.get_by_role("complementary", name="Types of steps")
        button = self.page.get_by_role("button", name="Add step", exact=True)
        expect(beside.or_(button).first).to_be_visible()
        self.use(beside.get_by_label("Find a type of step") if beside.is_visible() else button)

    def pick(self, label: str, option: str) -> None:
        self.field(label).select_option(option)

    @property
    def place(self) -> Page | Locator:
        """The scope for locators: the open dialog if there is one, otherwise the page."""
        dialog = self.page.get_by_role("dialog")
        return dialog if dialog.count() else self.page

    def field(self, label: str) -> Locator:
        return self.place.get_by_label(label, exact=True).and_(self.page.locator(":not(button)"))

    def press(self, name: str, role: str = "button") -> None:
        self.use(self.place.get_by_role(role, name=name, exact=True))

    def write(self, label: str, text: str) -> None:
        """Replace the text of a field."""
        self.enter(self.field(label))
        self.page.keyboard.press("Control+a")
        self.page.keyboard.type(text)

    def declare(self, name: str, kind: str, *, adding: str = "Add input") -> None:
        self.press(adding)
        self.page.keyboard.press("Control+a")
        self.page.keyboard.type(name)
        self.page.keyboard.press("Tab")
        self.field(f"Type of {name}").select_option(label=kind)

    def add(self, sought: str, type: str, id: str, *, behind: str = "") -> None:
        """Add the palette's first match after the selected step, or after its port `behind`."""
        if behind:
            self.press(f"Add step after {behind}")
        else:
            self.open_palette()
        self.page.keyboard.type(sought)
        self.page.keyboard.press("Enter")
        expect(panel(self.page).get_by_label("Type", exact=True)).to_have_value(type)
        expect(step_on(self.page, type.replace(".", "_"))).to_be_in_viewport()
        expect(panel(self.page).locator(":focus")).to_have_count(1)
        self.write("ID", id)
        self.page.keyboard.press("Enter")
        expect(step_on(self.page, id)).to_be_in_viewport()

    def back_to(self, id: str) -> None:
        """Select a neighbour of the selected step."""
        self.use(
            self.page.get_by_role("region", name="Next steps").get_by_role("button", name=id, exact=True)
        )
        expect(panel(self.page).get_by_role("heading", name=id, exact=True)).to_be_visible()


class Keys(Mouse):
    """A keyboard-only user, who reaches every control with Tab."""

    def enter(self, field: Locator) -> None:
        expect(field).to_be_enabled()
        for _ in range(TABS_MAX):
            key = field.evaluate(KEY_TOWARDS)
            if not key:
                expect(field).to_be_in_viewport()
                return
            self.page.keyboard.press(key)
        raise AssertionError(f"Tab does not lead to {field}")

    def use(self, control: Locator) -> None:
        self.enter(control)
        self.page.keyboard.press("Enter")

    def open_palette(self) -> None:
        expect(self.page.locator(".step-offer").first).to_be_attached()
        self.page.keyboard.press("Escape")
        expect(panel(self.page).locator(":focus")).to_have_count(0)
        self.page.keyboard.press("+")
        expect(
            self.page.get_by_label("Find a type of step").and_(self.page.locator(":focus"))
        ).to_be_visible()

    def pick(self, label: str, option: str) -> None:
        self.enter(self.field(label))
        self.page.keyboard.type(option)
