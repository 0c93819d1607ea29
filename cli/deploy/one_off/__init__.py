"""Makes a one-off job of a service for ``compose run``, and connects the command with the job's task."""
