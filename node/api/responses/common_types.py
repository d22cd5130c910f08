"""The response types of values that many features return, and that `render.py` also renders inside executions."""

from __future__ import annotations

from typing import Annotated

from node.api.responses.render import error_object, range_object
from node.language.messages import StepError
from node.schema.json_fields import Convert

ErrorJson = Annotated[StepError, Convert(error_object)]
ExpectedRange = Annotated[tuple[float, float] | None, Convert(range_object)]
