"""Says what to write instead of the jobs and hooks of the Compose specification, which a swarm refuses.

``tests/e2e/test_compose_advice.py`` deploys the YAML that stands between backticks.
"""

_PROGRAM = "where PROGRAM is the present entry point with its command"

INSTEAD_OF_JOBS = (
    "move each job to services, and replace its triggers with `profiles: [jobs]` to start it with "
    "'pyswarm compose run JOB', or with a schedule such as `labels: {pyswarm.schedule: '0 3 * * *'}`"
)
INSTEAD_OF_HOOKS = {
    "pre_start": "run the hook as a service called setup, with this service's image, environment and volumes, "
    "and write `depends_on: {setup: {condition: service_completed_successfully}}`",
    "post_start": f"write `entrypoint: [sh, -c, 'HOOK & exec PROGRAM']`, {_PROGRAM}",
    # The image may name another stop signal, which the trap would miss.
    "pre_stop": """write `entrypoint: [sh, -c, 'PROGRAM & trap "HOOK; kill $$!; wait" TERM; wait $$!']` and """
    f"`stop_signal: SIGTERM`, {_PROGRAM}",
}
