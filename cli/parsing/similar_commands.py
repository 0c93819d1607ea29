"""The commands that are easily taken for one another. The help of each names the others under "See also"."""

import click

#: Each set has its commands by their words after ``pyswarm``, with what tells a command from the others.
SIMILAR_COMMANDS = (
    {
        "compose restore": "Put backups in place of all data of a project",
        "stack restore": "Put backups in place of all data of a stack",
        "volume restore": "Restore one volume from a backup or an archive",
        "volume undelete": "Bring deleted volumes back from the trash",
        "volume restore-unsent": "Go back to the data that a failover has left behind",
        "backup recover": "Remove lost nodes, and restore their volumes",
        "swarm restore": "Restore the swarm's state after losing all managers",
    },
    {
        "compose backup": "Back up all data of a project",
        "stack backup": "Back up all data of a stack",
        "volume backup": "Back up one volume",
        "swarm backup": "Save the swarm's state, without the volumes' data",
    },
    {
        "swarm backup": "Save the swarm's state, for 'swarm restore'",
        "swarm export": "Print the swarm's settings, for 'swarm apply'",
    },
    {
        "node failover": "Continue the services of a lost node on others",
        "volume failover": "Continue with the standby of one volume",
        "backup recover": "Remove lost nodes, and restore their volumes",
    },
    {
        "volume failover": "Continue with a standby, which may lack writes",
        "volume move": "Move a volume off a working node, losing nothing",
    },
    {
        "compose rollback": "Return a whole project to an earlier deployment",
        "stack rollback": "Return a whole stack to an earlier deployment",
        "service rollback": "Undo the last update of one service",
    },
    {
        "compose up": "Deploy the changes of the Compose files",
        "compose restart": "Replace the tasks, and change no setting",
        "compose update": "Deploy only the images that a drill has rehearsed",
    },
    {
        "stack deploy": "Deploy the changes of the stack's files",
        "stack restart": "Replace the tasks, and change no setting",
        "stack update": "Deploy only the images that a drill has rehearsed",
    },
    {
        "compose up": "Deploy a file as Docker Compose reads it",
        "stack deploy": "Deploy a file as 'docker stack' reads it",
    },
    {
        "compose stop": "Stop services, and keep them for 'start'",
        "compose rm": "Remove only the services that are stopped",
        "compose down": "Stop and remove the whole project",
    },
    {
        "stack stop": "Stop services, and keep them for 'start'",
        "stack rm": "Stop and remove the whole stack",
    },
    {
        "compose exec": "Execute a command in a task that runs already",
        "compose run": "Run a command in a new task",
    },
    {
        "swarm create": "Install hosts over SSH, and create a swarm of them",
        "swarm init": "Create a swarm on one host that runs pyswarmd",
    },
    {
        "node add": "Install a host over SSH, and add it to the swarm",
        "swarm join": "Join a swarm on a host that runs pyswarmd",
    },
    {
        "node rm": "Remove a node from the managers' list",
        "swarm leave": "Make this host leave its swarm",
    },
    {
        "swarm update": "Change the swarm's settings",
        "swarm upgrade": "Install this client's release on the hosts",
    },
    {
        "swarm ca": "The CA of the nodes' certificates",
        "user ca": "The CA of the users' certificates",
        "domain ca": "The swarm's own CA for the domains of services",
    },
    {
        "status": "Show what is broken in the whole swarm",
        "doctor": "Diagnose this host, even without a daemon",
        "service why": "Show why tasks of one service do not run",
    },
    {
        "events": "Follow every event as it happens",
        "timeline": "List past deployments, crashes and failovers",
    },
)


def similar_commands(ctx: click.Context) -> dict[str, str]:
    """Returns the commands that the context's command is easily taken for, each with what it does."""
    # The context's own names would not do, as the user may have typed an alias.
    words: list[str] = []
    while ctx.parent is not None:
        words.insert(0, ctx.command.name or "")
        ctx = ctx.parent
    path = " ".join(words)
    sets = (commands for commands in SIMILAR_COMMANDS if path in commands)
    return {other: text for commands in sets for other, text in commands.items() if other != path}
