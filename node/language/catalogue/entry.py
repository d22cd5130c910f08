"""The data model for documenting a step type."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final, NamedTuple

NO_SIDE_EFFECTS: Final = "Nothing. It only computes a value."


class FieldDoc(NamedTuple):
    """The documentation of one field.

    `default` applies if the field is omitted. `choices` lists the working values of a field that loads with any string.
    `rare` makes forms collapse the field. `parts` has the name, kind and documentation of each field of an object.
    """

    text: str
    default: Any = None
    example: Any = None
    choices: tuple[str, ...] = ()
    rare: bool = False
    parts: tuple[tuple[str, str, FieldDoc], ...] = ()

    def keywords(self, takes: str) -> dict[str, Any]:
        """Return the field's JSON Schema keywords, which node/language/schema.py explains."""
        more = {
            "default": self.default,
            "examples": None if self.example is None else [self.example],
            "x-choices": list(self.choices) or None,
            "x-rare": self.rare or None,
        }
        present = {key: value for key, value in more.items() if value is not None}
        return {"description": self.text, "x-takes": takes, **present}


class StepExample(NamedTuple):
    """An example of a step with `data` that receives the inputs `given`.

    Its result equals `gives`, or includes the fields in `has`. `when` describes any other conditions for that result.
    """

    data: Mapping[str, Any]
    given: tuple[Any, ...] = ()
    gives: Any = None
    has: Mapping[str, Any] | None = None
    when: str = ""


@dataclass(frozen=True)
class StepTypeDoc:
    """The documentation of one step type.

    - `does` describes it, and `outside` describes its side effects.
    - `words` has comma-separated search keywords, most likely first.
    - `fields` is in form order.
    - `begins` is the initial data of a new step, if the example's data suits too few inputs.
    - `level1` has the differences in language version 1.
    """

    does: str
    words: str
    example: StepExample
    fields: Mapping[str, FieldDoc] = field(default_factory=dict)
    begins: Mapping[str, Any] | None = None
    outside: str = NO_SIDE_EFFECTS
    v1: Version1Overrides | None = None

    def for_version(self, language_version: int) -> StepTypeDoc:
        """Return the documentation as it applies to a language version."""
        other = self.v1
        if language_version != 1 or other is None:
            return self
        return replace(
            self,
            does=other.does or self.does,
            example=other.example or self.example,
            fields={**self.fields, **other.fields},
            begins=self.begins if other.begins is None and other.example is None else other.begins,
            outside=other.outside or self.outside,
            v1=None,
        )


@dataclass(frozen=True)
class Version1Overrides:
    """The parts of a step type's documentation that differ in language version 1."""

    does: str = ""
    example: StepExample | None = None
    fields: Mapping[str, FieldDoc] = field(default_factory=dict)
    begins: Mapping[str, Any] | None = None
    outside: str = ""


UNUSED: Final = FieldDoc(
    "Has no effect. Accepted for compatibility with files from the Thaiyyal editor.", rare=True
)
