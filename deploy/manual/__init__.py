"""Makes the table of labels for ``deploy/gen-commands.py``, and turns the repository's pages into the input of the
site's generator for ``deploy/gen-site.py``.
"""
