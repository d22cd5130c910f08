"""Serves the web console.

`static/` holds the files that `npm run build` generates from `web/`. They are part of the repository and the package,
so running a node needs no npm. `static/SOURCES` is the hash of the sources that they were built from, which
tests/features/console compares with `web/` (ADR 0015).

    api.py       the routes; read this first
    files.py     the files in memory, each with its media type, ETag and compressed form
    manual.py    the manual's pages and their search index
    sources.py   the hash of the sources
"""
