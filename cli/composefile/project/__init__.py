"""Loads Compose projects, from their files to the *model* that ``docker compose config --format json`` prints.

``load`` has the steps in order. ``discovery`` finds the files. ``sources`` reads them, with ``long_forms``,
``merge`` and ``paths``, into one value that still knows its lines. ``schema`` turns that value into the model,
which ``defaults``, ``selection``, ``consistency`` and ``variables`` complete and check.
"""
