"""A suggestion is tried by an ordinary release, whose steps also wait for what the tables say of its promise."""
