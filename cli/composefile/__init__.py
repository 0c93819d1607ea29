"""Reads stack files and Compose projects, and turns them into the specs of Docker's API.

- ``syntax`` parses YAML into values that know their line, replaces variables, and reads short forms.
- ``stack`` loads stack files, as ``docker stack deploy`` does, into a *configuration* of plain dicts.
- ``project`` loads Compose files, as Docker Compose does, into the project's *model*.
- ``cluster`` translates that model, which is written for one host, into a configuration like a stack's.
- ``convert`` turns a configuration into specs.
"""
