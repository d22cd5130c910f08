"""Offline verification of audit exports, archives and inclusion proofs.

Start with the entry point for the kind of input: `export_verifier.py`, `archive_verifier.py` or `proof_verifier.py`.
The last two share `common_checks.py` and follow the rules in `../enclosed/FORMAT.md`.
"""
