"""What messages advise about a host whose engine is in Docker's own swarm. Pure."""

from pyswarm.common.command_lines import option, quoted_command

TAKEOVER_ADVICE = (
    "take that swarm over, with its services, secrets and data, by running "
    f"{quoted_command('pyswarm swarm create', option('--move-in'), 'root@HOST...')} for all its hosts"
)
SWARM_MODE_ADVICE = (
    f"{TAKEOVER_ADVICE}; if you need nothing of that swarm, 'docker swarm leave --force' deletes this host's part"
)
