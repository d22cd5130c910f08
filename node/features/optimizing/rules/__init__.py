"""One file for each kind of suggestion: a query, a function that makes the patch, the text."""
