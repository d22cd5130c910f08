"""What an approval asks people: hand it on, ask back, reply."""

STABLE_ID = "asking"
