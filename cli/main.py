"""Declares the command tree of ``pyswarm``, runs the command line, and turns errors into messages and exit
codes.
"""

import sys
from io import RawIOBase, TextIOWrapper

import click

from pyswarm.cli.parsing.base import LazyCommand, LazyGroup
from pyswarm.cli.shared.errors import CliError, Detached
from pyswarm.cli.shared.interruption import CHANGES
from pyswarm.common.error_length import with_short_quotes
from pyswarm.common.text import escaped
from pyswarm.common.version import VERSION

_HELP = {"help_option_names": ["--help"]}
_CREATE_EXAMPLE = "create root@192.0.2.1 root@192.0.2.2 root@192.0.2.3"


def _group(name: str, text: str, example: str, entries: dict[str, LazyCommand]) -> LazyGroup:
    return LazyGroup(
        name,
        entries=entries,
        headings=_HEADINGS.get(name),
        help=text,
        epilog=f"\b\nExample:\n  pyswarm {name} {example}",
        context_settings=_HELP,
        no_args_is_help=True,
    )


def _for_stack(entry: LazyCommand) -> LazyCommand:
    """Returns the entry of ``stack`` for a command of ``compose`` that needs no file."""
    text = entry.help.replace("project", "stack")
    return LazyCommand("commands.compose.stack_twins", "twin_of", text, arguments=(entry,))


_SWARM = {
    "advertise": LazyCommand("commands.swarm.commands", "advertise", "Change this manager's advertised address"),
    "apply": LazyCommand("commands.swarmfile.commands", "apply", "Make the swarm match a file of 'swarm export'"),
    "backup": LazyCommand("commands.swarm.backup", "backup", "Back up the swarm to a file"),
    "ca": LazyCommand("commands.swarm.ca", "ca", "Display and rotate the root CA"),
    "create": LazyCommand("provision.create", "create", "Install hosts over SSH, and create a swarm of them"),
    "diff": LazyCommand("commands.swarmfile.commands", "diff", "Show what 'apply' would change"),
    "export": LazyCommand(
        "commands.swarmfile.commands", "export", "Print the swarm apart from its stacks, as YAML"
    ),
    "init": LazyCommand("commands.swarm.commands", "init", "Initialize a swarm"),
    "join": LazyCommand("commands.swarm.commands", "join", "Join a swarm as a node and/or manager"),
    "join-token": LazyCommand("commands.swarm.commands", "join_token", "Manage join tokens"),
    "leave": LazyCommand("commands.swarm.commands", "leave", "Leave the swarm"),
    "move-in": LazyCommand(
        "provision.takeover.commands", "group", "Undo or finish the takeover of a Docker Swarm"
    ),
    "rebalance": LazyCommand("commands.swarm.rebalance", "rebalance", "Even out the tasks on the hosts"),
    "restore": LazyCommand("commands.swarm.backup", "restore", "Restore a swarm from a backup"),
    "unlock": LazyCommand("commands.swarm.lock", "unlock", "Unlock this host's manager"),
    "unlock-key": LazyCommand("commands.swarm.lock", "unlock_key", "Manage the unlock key"),
    "update": LazyCommand("commands.swarm.commands", "update", "Update the swarm"),
    "upgrade": LazyCommand("provision.upgrade", "upgrade", "Upgrade the swarm's hosts to this client's release"),
}
_NODE = {
    "add": LazyCommand("provision.add", "add", "Install a host over SSH, and add it to the swarm"),
    "demote": LazyCommand("commands.node.update", "demote", "Demote one or more nodes from manager in the swarm"),
    "failover": LazyCommand(
        "commands.node.failover", "failover", "Continue the services of a lost node on others"
    ),
    "inspect": LazyCommand(
        "commands.node.commands", "inspect", "Display detailed information on one or more nodes"
    ),
    "ls": LazyCommand("commands.node.commands", "ls", "List nodes in the swarm", "list"),
    "promote": LazyCommand("commands.node.update", "promote", "Promote one or more nodes to manager in the swarm"),
    "ps": LazyCommand("commands.node.commands", "ps", "List tasks running on one or more nodes"),
    "readmit": LazyCommand("commands.node.update", "readmit", "Readmit a node whose certificate has expired"),
    "reboot": LazyCommand("provision.reboot", "reboot", "Reboot hosts over SSH, one at a time"),
    "rm": LazyCommand("commands.node.commands", "rm", "Remove one or more nodes from the swarm", "remove"),
    "update": LazyCommand("commands.node.update", "update", "Update a node"),
}
_SERVICE = {
    "cp": LazyCommand("commands.service.cp", "cp", "Copy files between tasks and this host"),
    "create": LazyCommand("commands.service.create", "create", "Create a new service"),
    "exec": LazyCommand("commands.service.exec", "run", "Execute a command in a running task"),
    "inspect": LazyCommand(
        "commands.service.commands", "inspect", "Display detailed information on one or more services"
    ),
    "logs": LazyCommand("commands.service.logs", "logs", "Fetch the logs of a service or task"),
    "ls": LazyCommand("commands.service.commands", "ls", "List services", "list"),
    "port-forward": LazyCommand("commands.service.port_forward", "port_forward", "Forward local ports to a task"),
    "promote": LazyCommand(
        "commands.service.update", "promote", "Give the version of the canaries to all replicas"
    ),
    "ps": LazyCommand("commands.service.commands", "ps", "List the tasks of one or more services"),
    "rm": LazyCommand("commands.service.commands", "rm", "Remove one or more services", "remove"),
    "rollback": LazyCommand("commands.service.update", "rollback", "Revert changes to a service's configuration"),
    "scale": LazyCommand("commands.service.commands", "scale", "Scale one or multiple replicated services"),
    "stats": LazyCommand("commands.service.stats", "stats", "Display resource usage of tasks on all nodes"),
    "top": LazyCommand("commands.service.top", "top", "Display the running processes of tasks"),
    "update": LazyCommand("commands.service.update", "update", "Update a service"),
    "why": LazyCommand("commands.service.why", "why", "Show why tasks of a service do not run"),
}
_TASK = {
    "inspect": LazyCommand("commands.task", "inspect", "Display detailed information on one or more tasks"),
}
_NETWORK = {
    "capture": LazyCommand("commands.network.capture", "capture", "Capture a network's packets on this host"),
    "check": LazyCommand("commands.network.check", "check", "Check, repair and probe networks on all hosts"),
    "connect": LazyCommand("commands.network.connect", "connect", "Connect a container to a network"),
    "create": LazyCommand("commands.network.commands", "create", "Create a network"),
    "disconnect": LazyCommand("commands.network.connect", "disconnect", "Disconnect a container from a network"),
    "inspect": LazyCommand(
        "commands.network.commands", "inspect", "Display detailed information on one or more networks"
    ),
    "ls": LazyCommand("commands.network.commands", "ls", "List networks", "list"),
    "prune": LazyCommand("commands.network.commands", "prune", "Remove all unused networks"),
    "refused": LazyCommand("commands.network.isolation", "refused", "List what an isolated network refuses"),
    "rm": LazyCommand("commands.network.commands", "rm", "Remove one or more networks", "remove"),
    "update": LazyCommand("commands.network.isolation", "update", "Update the isolation of a network"),
}
_SECRET = {
    "create": LazyCommand(
        "commands.secret_config.commands", "secret_create", "Create a secret from a file or STDIN as content"
    ),
    "inspect": LazyCommand(
        "commands.secret_config.commands", "secret_inspect", "Display detailed information on one or more secrets"
    ),
    "ls": LazyCommand("commands.secret_config.commands", "secret_ls", "List secrets", "list"),
    "rm": LazyCommand("commands.secret_config.commands", "secret_rm", "Remove one or more secrets", "remove"),
    "update": LazyCommand("commands.secret_config.update", "secret_update", "Create a new version of a secret"),
}
_CONFIG = {
    "create": LazyCommand(
        "commands.secret_config.commands", "config_create", "Create a config from a file or STDIN"
    ),
    "inspect": LazyCommand(
        "commands.secret_config.commands", "config_inspect", "Display detailed information on one or more configs"
    ),
    "ls": LazyCommand("commands.secret_config.commands", "config_ls", "List configs", "list"),
    "rm": LazyCommand("commands.secret_config.commands", "config_rm", "Remove one or more configs", "remove"),
    "update": LazyCommand("commands.secret_config.update", "config_update", "Create a new version of a config"),
}
_VOLUME = {
    "adopt": LazyCommand("commands.volume.commands", "adopt", "Make a slot use another node's copy of its volume"),
    "backup": LazyCommand("commands.backup.commands", "create", "Back up a volume"),
    "failover": LazyCommand(
        "commands.volume.failover",
        "failover",
        "Continue with a volume's standby, which may lack the latest writes",
    ),
    "inspect": LazyCommand(
        "commands.volume.commands", "inspect", "Display detailed information on one or more volumes"
    ),
    "ls": LazyCommand("commands.volume.commands", "ls", "List volumes of all nodes", "list"),
    "move": LazyCommand("commands.volume.move", "move", "Move a volume and its tasks to another node"),
    "prune": LazyCommand("commands.volume.removal", "prune", "Remove unused volumes"),
    "restore": LazyCommand("commands.backup.commands", "restore", "Create a volume from a backup or an archive"),
    "restore-unsent": LazyCommand(
        "commands.volume.unsent", "restore_unsent", "Go back to the data that a failover has left on a node"
    ),
    "rm": LazyCommand("commands.volume.removal", "rm", "Remove one or more volumes", "remove"),
    "undelete": LazyCommand("commands.volume.undelete", "undelete", "Bring deleted volumes back from the trash"),
    "update": LazyCommand("commands.volume.commands", "update", "Change the size or other settings of a volume"),
}
_BACKUP = {
    "download": LazyCommand("commands.backup.commands", "download", "Save a backup as a tar archive"),
    "ls": LazyCommand("commands.backup.commands", "ls", "List backups", "list"),
    "rm": LazyCommand("commands.backup.commands", "rm", "Remove one or more backups", "remove"),
    "verify": LazyCommand("commands.backup.commands", "verify", "Read a backup and compare its checksums"),
    "key": LazyCommand("commands.backup.store", "key", "Print the recovery key"),
    "recover": LazyCommand("commands.backup.recover", "recover", "Restore the volumes of lost nodes"),
    "store": LazyCommand("commands.backup.store", "store", "Manage the S3 stores of backups"),
}
_OPERATION = {
    "cancel": LazyCommand("commands.operation", "cancel", "Cancel one or more operations"),
    "ls": LazyCommand("commands.operation", "ls", "List operations", "list"),
    "wait": LazyCommand("commands.operation", "wait", "Show the progress of an operation until it ends"),
}
_DOMAIN = {
    "ca": LazyCommand("commands.domain", "ca", "Print the root certificate of the swarm's CA for domains"),
    "ls": LazyCommand("commands.domain", "ls", "List domains and their certificates", "list"),
    "release": LazyCommand("commands.domain", "release", "Open protected paths that have lost their service"),
    "renew": LazyCommand("commands.domain", "renew", "Renew the certificate of one or more domains now"),
    "revoke": LazyCommand("commands.domain", "revoke", "Replace and revoke the certificates of domains"),
    "zone": LazyCommand("commands.zone", "zone", "Manage the DNS zones of domains"),
}
_IMAGE = {
    "ls": LazyCommand("commands.image", "ls", "List images of all nodes", "list"),
    "outdated": LazyCommand("commands.image", "outdated", "List services whose tag has a newer image"),
    "prune": LazyCommand("commands.image", "prune", "Remove unused images on all nodes"),
    "push": LazyCommand("commands.image", "push", "Send an image to all nodes"),
}
_CONTEXT = {
    "create": LazyCommand("commands.context", "create", "Create a context"),
    "inspect": LazyCommand(
        "commands.context", "inspect_contexts", "Display detailed information on one or more contexts"
    ),
    "ls": LazyCommand("commands.context", "ls", "List contexts", "list"),
    "rm": LazyCommand("commands.context", "rm", "Remove one or more contexts", "remove"),
    "show": LazyCommand("commands.context", "show", "Print the name of the current context"),
    "use": LazyCommand("commands.context", "use", "Set the current context of pyswarm"),
}
_NOTIFY = {
    "add": LazyCommand("commands.notify", "add", "Send the swarm's problems to a URL"),
    "ls": LazyCommand("commands.notify", "ls", "List the targets of notifications", "list"),
    "rm": LazyCommand("commands.notify", "rm", "Remove one or more targets", "remove"),
    "silence": LazyCommand("commands.notify", "silence", "Announce no problem for some time"),
    "test": LazyCommand("commands.notify", "test", "Send a test message from the leader"),
}
#: The commands of a project that need no file. ``stack`` has them too. ``down``, ``ls``, ``ps`` and ``rm`` are not
#: among them, because Docker gives these words their meanings in ``stack``.
_COMPOSE_AND_STACK = {
    "backup": LazyCommand("commands.compose.data", "backup", "Back up all data of the project"),
    "cp": LazyCommand(
        "commands.compose.containers.cp", "cp", "Copy files between a service's tasks and this host"
    ),
    "drill": LazyCommand(
        "commands.compose.drill", "drill", "Test the backups by starting a sealed copy from them"
    ),
    "events": LazyCommand(
        "commands.compose.containers.events", "events", "Show the events of the project's tasks"
    ),
    "exec": LazyCommand("commands.compose.exec", "run", "Execute a command in a running task"),
    "history": LazyCommand("commands.compose.history", "history", "List the project's last deployments"),
    "images": LazyCommand(
        "commands.compose.containers.images", "images", "List the images of the project's tasks"
    ),
    "kill": LazyCommand("commands.compose.lifecycle.stop", "kill", "Kill services, or send them a signal"),
    "logs": LazyCommand("commands.compose.logs", "logs", "Show the output of the services"),
    "port": LazyCommand(
        "commands.compose.containers.port", "port", "Print the address at which a port is published"
    ),
    "promote": LazyCommand(
        "commands.compose.lifecycle.promote", "promote", "Give the version of the canaries to all replicas"
    ),
    "restart": LazyCommand("commands.compose.lifecycle.start", "restart", "Replace the tasks of services"),
    "restore": LazyCommand("commands.compose.data", "restore", "Put backups in place of all data of the project"),
    "rollback": LazyCommand("commands.compose.history", "rollback", "Return to an earlier deployment"),
    "start": LazyCommand("commands.compose.lifecycle.start", "start", "Start stopped services"),
    "stats": LazyCommand(
        "commands.compose.containers.usage", "stats", "Display the resource usage of the project's tasks"
    ),
    "stop": LazyCommand("commands.compose.lifecycle.stop", "stop", "Stop services, and keep their data"),
    "top": LazyCommand("commands.compose.containers.usage", "top", "Display the running processes"),
    "update": LazyCommand(
        "commands.compose.update", "update", "Deploy the images that 'drill --pull' has rehearsed"
    ),
    "wait": LazyCommand(
        "commands.compose.lifecycle.wait", "wait", "Wait until services exit, and exit with their code"
    ),
}
_COMPOSE = {
    **_COMPOSE_AND_STACK,
    "build": LazyCommand("commands.compose.build", "build", "Build the services' images on a manager"),
    "config": LazyCommand(
        "commands.compose.config", "config", "Parse, resolve and print the project in canonical form"
    ),
    "diff": LazyCommand("commands.compose.diff", "diff", "Show what 'up' would change"),
    "down": LazyCommand(
        "commands.compose.down", "down", "Remove the project's services, networks, secrets and configs"
    ),
    "ls": LazyCommand("commands.compose.ls", "ls", "List Compose projects"),
    "ps": LazyCommand("commands.compose.ps", "ps", "List the project's tasks"),
    "pull": LazyCommand("commands.compose.lifecycle.pull", "pull", "Look up newer images, for the next 'up'"),
    "rm": LazyCommand("commands.compose.lifecycle.rm", "rm", "Remove stopped services"),
    "run": LazyCommand("commands.compose.run", "run", "Run a one-off command as a job"),
    "up": LazyCommand(
        "commands.compose.up", "up", "Create or update the services, and wait until they are healthy"
    ),
    "version": LazyCommand("commands.compose.version", "version", "Show the version"),
}
_STACK = {
    **{name: _for_stack(entry) for name, entry in _COMPOSE_AND_STACK.items()},
    "config": LazyCommand(
        "commands.stack.commands", "config", "Outputs the final config file, after doing merges and interpolations"
    ),
    "deploy": LazyCommand(
        "commands.stack.deploy", "deploy", "Deploy a new stack or update an existing stack", "up"
    ),
    "diff": LazyCommand("commands.stack.diff", "diff", "Show what 'deploy' would change"),
    "ls": LazyCommand("commands.stack.commands", "ls", "List stacks", "list"),
    "ps": LazyCommand("commands.stack.commands", "ps", "List the tasks in the stack"),
    "rm": LazyCommand("commands.stack.rm", "rm", "Remove one or more stacks", "remove down"),
    "services": LazyCommand("commands.stack.commands", "services", "List the services in the stack"),
}
_USER = {
    "ca": LazyCommand("commands.user", "ca", "Display or rotate the users' CA"),
    "create": LazyCommand("commands.user", "create", "Create a user, with a certificate for docker"),
    "ls": LazyCommand("commands.user", "ls", "List users", "list"),
    "rm": LazyCommand("commands.user", "rm", "Remove one or more users", "remove"),
    "update": LazyCommand("commands.user", "update", "Change a user's permissions, or renew the certificate"),
}
_UNGROUPED = {
    "dashboard": LazyCommand("dashboard.command", "dashboard", "Show the swarm in a web browser"),
    "doctor": LazyCommand("commands.doctor", "doctor", "Diagnose problems on this host"),
    "events": LazyCommand("commands.events", "events", "Follow the events of the swarm and of this host's engine"),
    "info": LazyCommand("commands.system", "info", "Display system-wide information"),
    "help": LazyCommand("commands.help", "show_help", "Show help for a command"),
    "login": LazyCommand("commands.login", "login", "Log the swarm in to a registry"),
    "logout": LazyCommand("commands.login", "logout", "Log the swarm out of a registry"),
    "status": LazyCommand("commands.status", "status", "Show what is broken in the swarm, and what to do"),
    "support": LazyCommand("commands.support.command", "support", "Write an archive for a bug report"),
    "timeline": LazyCommand("commands.timeline", "timeline", "Show what has happened in the swarm"),
    "version": LazyCommand("commands.system", "version", "Show the version information"),
}
#: The headings in the help of each group with more than ten commands.
_HEADINGS = {
    "pyswarm": {
        "Applications": "compose stack service task image secret config network domain",
        "Data": "volume backup operation",
        "Hosts and access": "swarm node context user login logout",
        "Monitoring": "status dashboard timeline events notify doctor support",
    },
    "compose": {
        "Common commands": "up ps logs exec down",
        "Deployments": "config diff build pull history rollback promote update",
        "Data": "backup restore drill",
        "Starting and stopping": "start stop restart kill rm run wait",
        "Inspecting": "ls top stats events images port cp",
    },
    "stack": {
        "Common commands": "deploy ps services logs exec rm",
        "Deployments": "config diff history rollback promote update",
        "Data": "backup restore drill",
        "Starting and stopping": "start stop restart kill wait",
        "Inspecting": "ls top stats events images port cp",
    },
    "service": {
        "Common commands": "create ls ps logs exec rm",
        "Updates": "update scale rollback promote",
        "Inspecting": "why inspect top stats cp port-forward",
    },
    "swarm": {
        "Common commands": "create upgrade update rebalance",
        "Setting up hosts by hand": "init join join-token leave advertise",
        "Saving and rebuilding": "backup restore export diff apply",
        "Security": "ca unlock unlock-key",
    },
    "node": {
        "Common commands": "ls ps inspect add update rm",
        "Maintenance and failures": "reboot failover readmit",
        "Managers": "promote demote",
    },
    "network": {
        "Common commands": "create ls inspect connect disconnect rm prune",
        "Isolation": "update refused",
        "Troubleshooting": "check capture",
    },
    "volume": {
        "Common commands": "ls inspect update backup rm prune",
        "Bringing data back": "restore undelete restore-unsent",
        "Changing the node": "move failover adopt",
    },
}
_START_HERE = {
    "swarm create": _SWARM["create"].help,
    "compose up": "Deploy the Compose project in this directory",
    **{f"compose {name}": _COMPOSE[name].help for name in ("ps", "logs", "exec", "rollback", "restore")},
    **{name: _UNGROUPED[name].help for name in ("status", "dashboard")},
    "node failover": _NODE["failover"].help,
}


@click.group(
    "pyswarm",
    cls=LazyGroup,
    entries={
        "compose": LazyCommand(
            "commands.compose.group",
            "compose_group",
            "Run Compose projects on the swarm",
            arguments=(_COMPOSE, _HEADINGS["compose"]),
        ),
        **_UNGROUPED,
    },
    headings=_HEADINGS["pyswarm"],
    start_here=_START_HERE,
    context_settings=_HELP,
    epilog=f"\b\nExample:\n  pyswarm swarm {_CREATE_EXAMPLE}\n  pyswarm compose up",
)
@click.version_option(VERSION, "-v", "--version", message="%(prog)s %(version)s")
@click.option("-H", "--host", metavar="URL", help="unix://PATH, tcp://HOST:PORT or ssh://USER@HOST [DOCKER_HOST]")
@click.option("-c", "--context", metavar="NAME", help="The context to use [DOCKER_CONTEXT]")
@click.option("--tls", is_flag=True, help="Use TLS; implied by --tlsverify [DOCKER_TLS]")
@click.option("--tlsverify", is_flag=True, default=None, help="Use TLS and verify the remote [DOCKER_TLS_VERIFY]")
@click.option("--tlscacert", metavar="FILE", help="Trust only this CA [ca.pem in DOCKER_CERT_PATH]")
@click.option("--tlscert", metavar="FILE", help="Your certificate [cert.pem in DOCKER_CERT_PATH]")
@click.option("--tlskey", metavar="FILE", help="Your key [key.pem in DOCKER_CERT_PATH]")
def root(**_flags: object) -> None:
    """Turn Docker hosts into one cluster."""


for _name, _text, _example, _entries in (
    ("backup", "List, verify and download backups, and choose their stores", "ls", _BACKUP),
    ("config", "Store configuration files for services", "create nginx.conf ./nginx.conf", _CONFIG),
    ("context", "Choose the swarm that this client talks to", "use production", _CONTEXT),
    ("domain", "List the domains of services, and renew their certificates", "ls", _DOMAIN),
    ("image", "List, send and prune the images of all nodes", "push shop:1", _IMAGE),
    ("network", "Create, isolate and check networks", "create -d overlay app", _NETWORK),
    ("node", "Add, drain, reboot and remove hosts", "ls", _NODE),
    (
        "notify",
        "Send the swarm's problems to chat, mail or a URL",
        "add ops ntfys://ntfy.example.org/ops",
        _NOTIFY,
    ),
    ("operation", "Follow or cancel long operations on volumes", "ls", _OPERATION),
    ("secret", "Store and rotate passwords and keys for services", "create password ./password.txt", _SECRET),
    (
        "service",
        "Run single services, without a file",
        "create --name web --replicas 6 busybox:latest httpd -f",
        _SERVICE,
    ),
    ("stack", "Run stacks from the files of Docker Swarm", "deploy -c stack.yml app", _STACK),
    ("task", "Inspect the tasks of services", "inspect web.3", _TASK),
    (
        "swarm",
        "Create, configure, upgrade and back up the swarm",
        _CREATE_EXAMPLE,
        _SWARM,
    ),
    ("user", "Give users access to the API over TCP", "create ann --role operator --stack shop", _USER),
    ("volume", "List, move, back up and restore the volumes of all nodes", "ls", _VOLUME),
):
    root.add_command(_group(_name, _text, _example, _entries))


def main() -> int:
    """Runs the command line, and returns the exit code. Errors are printed to stderr, without a traceback."""
    _prepare_streams()
    try:
        root.main(standalone_mode=False)
        if sys.stdout is not None:
            sys.stdout.flush()
    except CliError as exc:
        if str(exc):
            _complain(f"{exc.prefix}{exc}")
        return exc.exit_code
    except click.exceptions.NoArgsIsHelpError as exc:
        _complain(exc.format_message())
        return 2
    except click.UsageError as exc:
        where = f"\nSee '{exc.ctx.command_path} --help'." if exc.ctx else ""
        text = f"unknown flag: {exc.option_name}" if isinstance(exc, click.NoSuchOption) else exc.format_message()
        _complain(f"Error: {with_short_quotes(escaped(text))}{where}")
        return 2
    except click.ClickException as exc:
        _complain(f"Error: {exc.format_message()}")
        return 1
    except (click.Abort, KeyboardInterrupt):
        if message := CHANGES.left_behind(sys.argv[1:]):
            _complain(message)
        return 130
    except Detached:
        return 130
    except BrokenPipeError:
        # The reader of the output has closed it; without stdout, the interpreter does not complain at its end.
        sys.stdout = None
        return 141
    except Exception as exc:  # noqa: BLE001 - the last resort: users get one line, never a traceback
        if isinstance(exc, OSError) and exc.filename:
            _complain(with_short_quotes(f"Error: cannot use {escaped(str(exc.filename))}: {exc.strerror}"))
        else:
            _complain(f"Error: internal error of this command: {type(exc).__name__}: {exc}"[:400])
        return 1
    return 0


def _prepare_streams() -> None:
    """Makes sure that stdout is buffered, and that stdout and stderr are UTF-8."""
    if sys.stdout is not None and isinstance(getattr(sys.stdout, "buffer", None), RawIOBase):
        # With PYTHONUNBUFFERED, a write that a full disk or a signal cuts short would lose the rest of the text
        # without an error. So stdout is opened again with a buffer.
        sys.stdout = open(sys.stdout.fileno(), "w", closefd=False)  # noqa: SIM115 - open to the end
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, TextIOWrapper):
            # Names may have any letters, whatever the locale. As with docker, the output is UTF-8.
            stream.reconfigure(encoding="utf-8")


def _complain(text: str) -> None:
    print(escaped(text, keep="\n\t"), file=sys.stderr)


if __name__ == "__main__":
    sys.exit(main())
