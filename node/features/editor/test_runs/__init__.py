"""Steps of a drawing are tried on real values, and expressions show theirs."""

STABLE_ID = "trials"
