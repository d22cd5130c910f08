"""Signed links: URLs that send a signal or decide an approval without a login.

Read `api.py` first. `approval_page.py` serves the page of an approval, using `form.py`, `value_html.py` and `files.py`.
`uploads.py` receives the files of a form. The links are signed in node/values/signed_links.py.
"""

STABLE_ID = "links"
