"""TypedDicts for the JSON objects that the daemon's HTTP API returns and accepts.

They are for mypy alone: import them under ``TYPE_CHECKING``, so that no command starts slower. No key is required,
as the API leaves out most defaults, and the previous release has fewer keys. Some parts are not spelled out,
and are ``dict[str, object]``.
"""
