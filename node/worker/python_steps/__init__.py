"""Loads and calls the Python functions that users register as step types.

Read `user_steps.py` first. `user_modules.py` imports the modules that `--load` names, and `module_inventory.py` records
their hashes. `certificates.py` implements `ctx.certificate`.
"""
