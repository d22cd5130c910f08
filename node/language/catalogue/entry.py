"""What the catalogue says of one type of step."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final, NamedTuple

NO_SIDE_EFFECTS: Final = "Nothing: it only computes."


class FieldDoc(NamedTuple):
    """Of a field. `default`: what counts without it. `choices`: all values that work, of a field that loads with any
    text. `rare`: a form folds it away. `parts`: name, kind and note of each field of an object.
    """

    text: str
    default: Any = None
    example: Any = None
    choices: tuple[str, ...] = ()
    rare: bool = False
    parts: tuple[tuple[str, str, FieldDoc], ...] = ()

    def keywords(self, takes: str) -> dict[str, Any]:
        """For the field's JSON Schema; workflow/schema.py explains them."""
        more = {
            "default": self.default,
            "examples": None if self.example is None else [self.example],
            "x-choices": list(self.choices) or None,
            "x-rare": self.rare or None,
        }
        present = {key: value for key, value in more.items() if value is not None}
        return {"description": self.text, "x-takes": takes, **present}


class StepExample(NamedTuple):
    """A step with `data`, to which edges bring the values of `given`, has the result `gives`, or one with more fields
    among which those of `has` are. `when` says what else has to happen for that.
    """

    data: Mapping[str, Any]
    given: tuple[Any, ...] = ()
    gives: Any = None
    has: Mapping[str, Any] | None = None
    when: str = ""


@dataclass(frozen=True)
class StepTypeDoc:
    """`words`: what people look for it by, between commas, the likeliest first. `fields`: in the order of a form.
    `begins`: the data of a new step, where that of the example fits few inputs.
    `level1`: what is different there.
    """

    does: str
    words: str
    example: StepExample
    fields: Mapping[str, FieldDoc] = field(default_factory=dict)
    begins: Mapping[str, Any] | None = None
    outside: str = NO_SIDE_EFFECTS
    level1: Version1Overrides | None = None

    def for_version(self, level: int) -> StepTypeDoc:
        """As it is at this level of the language."""
        other = self.level1
        if level != 1 or other is None:
            return self
        return replace(
            self,
            does=other.does or self.does,
            example=other.example or self.example,
            fields={**self.fields, **other.fields},
            begins=self.begins if other.begins is None and other.example is None else other.begins,
            outside=other.outside or self.outside,
            level1=None,
        )


@dataclass(frozen=True)
class Version1Overrides:
    """The parts of an entry that level 1 has its own of."""

    does: str = ""
    example: StepExample | None = None
    fields: Mapping[str, FieldDoc] = field(default_factory=dict)
    begins: Mapping[str, Any] | None = None
    outside: str = ""


UNUSED: Final = FieldDoc("Has no effect. It is there for files of the Thaiyyal editor.", rare=True)
