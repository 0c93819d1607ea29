"""Makes a one-off job for ``compose run`` (a temporary copy of a service that runs once), and connects the command
with the job's task.
"""
