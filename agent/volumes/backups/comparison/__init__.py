"""Compares the content of a volume's live files with a backup.

Backups trust file times to tell which files have changed. This package checks that trust, so it uses neither the
code nor the file lists with which backups detect changes.
"""
