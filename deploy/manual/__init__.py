"""Turns the repository's pages into the input of the site's generator. ``deploy/gen-site.py`` is the command."""
