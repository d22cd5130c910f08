"""Files of other engines become workflows, with a report. Nothing is stored."""
