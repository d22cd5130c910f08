"""Real servers on loopback, one a file."""
