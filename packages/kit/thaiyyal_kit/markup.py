"""Field types that hold markup. The node escapes the values of templates in them.

They are built from `Flag`, because releases before 0.24.0 have no `thaiyyal.Html`.
"""

from __future__ import annotations

from typing import Annotated, Any

from thaiyyal.contract.fields import Flag

Html = Annotated[str, Flag("x-html")]
BlockKit = Annotated[list[dict[str, Any]], Flag("x-block-kit")]
AdaptiveCard = Annotated[dict[str, Any], Flag("x-adaptive-card")]
