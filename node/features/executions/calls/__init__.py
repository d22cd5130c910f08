"""The calls that the function of a code workflow has made in one execution."""
