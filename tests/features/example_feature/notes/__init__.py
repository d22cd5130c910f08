"""Notes that people leave for each other."""
