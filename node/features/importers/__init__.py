"""Files of other engines become workflows, with a report. Nothing is stored."""

STABLE_ID = "importing"
