"""The options of Docker Compose that pyswarm's commands do not declare. Each is either ignored, or refused with
what to use instead. The tables are by command, and the options are written as for ``unsupported_option``.
"""

import click

from pyswarm.cli.parsing.base import unsupported_option

#: Flags that scripts have, and that concern only output which pyswarm does not have.
_IGNORED = {
    "run": ("--quiet-pull",),
    "up": ("--no-color", "--no-log-prefix", "--quiet-pull", "--timestamps"),
}
_LOGS = "'compose logs -f SERVICE' shows the output of services"
_WAIT = "after 'compose up -d', use 'compose wait --down-project SERVICE'"
_DOCKER_BUILD = "use 'docker compose build', and then 'pyswarm image push IMAGE'"
_DOCKER_CONFIG = "use 'docker compose config', which needs no swarm"
_DIFF = "'compose diff' shows what 'up' would change"


def _key(name: str) -> str:
    return f"set the service's {name} in the Compose file, or in a further file that you add with -f"


_SUBSTITUTES = {
    "compose": {
        "all-resources!": "name the network or volume in a service, so that it is created",
        "compatibility!": "leave it out, as the keys under deploy always apply",
        "dry-run!": f"{_DIFF}, and 'drill' and 'rollback' take the option after their name",
    },
    "build": {
        "builder": _DOCKER_BUILD,
        "check!": "use 'docker compose build --check', which needs no swarm",
        "m/memory": _DOCKER_BUILD,
        "print!": "use 'docker compose build --print', which needs no swarm",
        "provenance": _key("build.provenance"),
        "push!": "built images reach all nodes without a registry; for one, use 'docker compose build --push'",
        "sbom": _key("build.sbom"),
    },
    "config": {
        "hash": _DIFF,
        "lock-image-digests!": _DOCKER_CONFIG,
        "models!": _DOCKER_CONFIG,
        "no-consistency!": _DOCKER_CONFIG,
        "no-env-resolution!": _DOCKER_CONFIG,
        "no-interpolate!": _DOCKER_CONFIG,
        "no-normalize!": _DOCKER_CONFIG,
        "no-path-resolution!": _DOCKER_CONFIG,
        "resolve-image-digests!": _DOCKER_CONFIG,
        "variables!": _DOCKER_CONFIG,
    },
    "down": {"rmi": "afterwards, 'pyswarm image prune --all' removes the unused images of all projects"},
    "logs": {"index": "use 'pyswarm service logs TASK', with an ID from 'pyswarm stack ps PROJECT'"},
    "run": {
        "cap-add": _key("cap_add"),
        "cap-drop": _key("cap_drop"),
        "env-from-file": _key("env_file"),
        "l/label": _key("labels"),
        "name": "the swarm names the job, and --detach prints that name",
        "p/publish": "--service-ports publishes the ports of the Compose file",
        "pull": "run 'compose pull SERVICE' first, or set the service's pull_policy",
        "q/quiet!": "use --quiet-build, or redirect the output",
        "remove-orphans!": "use 'compose up --remove-orphans'",
        "use-aliases!": "'compose exec SERVICE COMMAND' uses a task that has the service's names",
        "v/volume": _key("volumes"),
    },
    "up": {
        "abort-on-container-exit!": _WAIT,
        "abort-on-container-failure!": _WAIT,
        "attach": _LOGS,
        "attach-dependencies!": _LOGS,
        "exit-code-from": _WAIT,
        "menu!": "use 'pyswarm dashboard'",
        "no-attach": _LOGS,
        "no-start!": "'compose build' and 'compose pull' prepare the images, and start nothing",
        "t/timeout": _key("stop_grace_period"),
        "V/renew-anon-volumes!": "first delete them with 'compose rm --stop --volumes SERVICE'",
        "w/watch!": "run 'compose up -d' after a change: it builds and updates only what differs",
    },
}
#: Docker Compose takes ``--dry-run`` after every command. These are its substitutes, by the commands' names.
_PREVIEWS = {
    "build pull up": _DIFF,
    "cp down exec kill restart rm run start stop wait": "'compose ps --all' shows the tasks that may be affected",
    "promote": "'pyswarm service ls' shows the services whose canaries await promotion",
    "backup": "'pyswarm volume ls' shows the data and its last backups",
    "update": "'compose drill --pull' shows the images that would change, and rehearses the update",
    "restore": "without --force, the command shows its plan and asks",
    "config diff events history images logs ls port ps stats top version": "leave it out, as nothing is changed",
}


def undeclared_options(command: str) -> list[click.Option]:
    """Returns the hidden options to add to a command such as ``up``, or to the group ``compose`` itself."""
    options = [
        click.Option([name], is_flag=True, hidden=True, expose_value=False) for name in _IGNORED.get(command, ())
    ]
    options += [unsupported_option(text, advice) for text, advice in _SUBSTITUTES.get(command, {}).items()]
    options += [
        unsupported_option("dry-run!", advice) for names, advice in _PREVIEWS.items() if command in names.split()
    ]
    return options
