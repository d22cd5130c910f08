"""Times features through the interfaces that users call, at two sizes, beside a plain baseline.

Each module with a function `rows` measures one area, so a new feature adds a module.
"""
