"""Console sessions with an idle timeout, and the revocation of a JWT at logout.

Start with `background.py`.
"""
