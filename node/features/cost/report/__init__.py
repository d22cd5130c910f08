"""What was spent, summed up for people and written out as FOCUS."""
