"""Which suggested commands a user may run, and that the table of their roles agrees with the managers' rights."""

from unittest import mock

import pytest
from support.suggested_commands import mentions, parse, sources, suggestions

from pyswarm.cli.api.rights import reword_error
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.security.command_rights import ROLES, Rights
from pyswarm.proto.control import calls

#: The call without which each command does nothing.
CALLS = {
    "backup download": calls.DOWNLOAD_BACKUP,
    "backup key": calls.READ_RECOVERY_KEY,
    "backup recover": calls.RECOVER_VOLUMES,
    "backup rm": calls.REMOVE_BACKUP,
    "backup store add": calls.ADD_BACKUP_STORE,
    "backup store rm": calls.REMOVE_BACKUP_STORE,
    "backup verify": calls.VERIFY_BACKUP,
    "compose backup": calls.BACKUP_PROJECT,
    "compose down": calls.REMOVE_SERVICE,
    "compose drill": calls.DRILL_PROJECT,
    "compose promote": calls.PROMOTE_SERVICE,
    "compose restore": calls.RESTORE_PROJECT,
    "compose rollback": calls.ROLLBACK_PROJECT,
    "compose start": calls.START_SERVICE,
    "compose stop": calls.STOP_SERVICE,
    "compose up": calls.CREATE_SERVICE,
    "compose update": calls.CREATE_DEPLOYMENT,
    "config update": calls.UPDATE_CONFIG,
    "domain release": calls.RELEASE_DOMAIN,
    "domain renew": calls.RENEW_DOMAIN,
    "domain revoke": calls.REVOKE_DOMAIN,
    "domain zone add": calls.ADD_ZONE,
    "domain zone rm": calls.REMOVE_ZONE,
    "image prune": calls.PRUNE_IMAGES,
    "image push": calls.PUSH_IMAGE,
    "login": calls.LOGIN_REGISTRY,
    "node demote": calls.UPDATE_NODE,
    "node failover": calls.FAILOVER_NODE,
    "node failover --dry-run": calls.PLAN_HOST_LOSS,
    "node promote": calls.UPDATE_NODE,
    "node readmit": calls.READMIT_NODE,
    "node reboot": calls.UPDATE_NODE,
    "node rm": calls.REMOVE_NODE,
    "node update": calls.UPDATE_NODE,
    "notify add": calls.ADD_NOTIFIER,
    "notify rm": calls.REMOVE_NOTIFIER,
    "notify test": calls.TEST_NOTIFIER,
    "operation cancel": calls.CANCEL_OPERATION,
    "secret update": calls.UPDATE_SECRET,
    "service promote": calls.PROMOTE_SERVICE,
    "service rm": calls.REMOVE_SERVICE,
    "service rollback": calls.UPDATE_SERVICE,
    "service scale": calls.UPDATE_SERVICE,
    "network update": calls.UPDATE_NETWORK,
    "service update": calls.UPDATE_SERVICE,
    "stack backup": calls.BACKUP_PROJECT,
    "stack drill": calls.DRILL_PROJECT,
    "stack promote": calls.PROMOTE_SERVICE,
    "stack restore": calls.RESTORE_PROJECT,
    "stack rollback": calls.ROLLBACK_PROJECT,
    "stack start": calls.START_SERVICE,
    "stack update": calls.CREATE_DEPLOYMENT,
    "swarm": calls.UPDATE_CLUSTER,
    "user": calls.UPDATE_USER,
    "volume adopt": calls.ADOPT_VOLUME,
    "volume backup": calls.BACKUP_VOLUME,
    "volume failover": calls.FAILOVER_VOLUME,
    "volume move": calls.MOVE_VOLUME,
    "volume prune": calls.PRUNE_VOLUMES,
    "volume restore": calls.RESTORE_VOLUME,
    "volume restore-unsent": calls.RESTORE_UNSENT,
    "volume rm": calls.REMOVE_VOLUME,
    "volume undelete": calls.UNDELETE_VOLUMES,
    "volume update": calls.UPDATE_VOLUME,
}
#: The commands that need a route which only admins may use.
BY_ROUTE = ("network check", "node add", "support")
#: The last words of the commands that only read, or that run on a host without the API.
FOR_EVERYBODY = {"outdated", "doctor", "history", "info", "inspect", "logs", "ls", "ps", "status", "wait", "why"}


def test_the_roles_are_those_of_the_calls() -> None:
    of_calls = {command: call.role or "viewer" for command, call in CALLS.items()}
    assert of_calls | dict.fromkeys(BY_ROUTE, "admin") == ROLES


def test_every_command_that_a_manager_suggests_has_a_role_or_only_reads() -> None:
    lines = set()
    for path, module in sources().items():
        if path.startswith("manager/"):
            lines |= {line for _, line in mentions(module)}
            lines |= {built.start for _, built in suggestions(path, module)}
    starts = {line.partition(" -")[0] for line in lines if line.startswith("pyswarm ")}
    commands = {" ".join(parse(start).path) for start in starts} - {"compose"}
    for_viewers = {command for command in commands if Rights("viewer").may_run(f"pyswarm {command}")}
    assert {command for command in for_viewers if command.split()[-1] not in FOR_EVERYBODY} == set()


@pytest.mark.parametrize(
    ("rights", "line", "may_run"),
    [
        (Rights("admin"), "pyswarm volume restore --replace b1 h1:/srv/data", True),
        (Rights("operator"), "pyswarm node failover h1", False),
        (Rights("viewer"), "pyswarm node failover --dry-run h1", True),
        (Rights("operator"), "pyswarm volume restore --replace b1 h1/data", True),
        (Rights("operator"), "pyswarm volume restore --replace b1 h1:/srv/data", False),
        (Rights("operator", ("bind",)), "pyswarm volume restore --replace b1 h1:/srv/data", True),
        (Rights("viewer"), "pyswarm compose -p shop start", False),
        (Rights("viewer"), "pyswarm service logs shop_db", True),
    ],
)
def test_who_may_run_a_command(rights: Rights, line: str, may_run: bool) -> None:
    assert rights.may_run(line) is may_run


def test_an_error_of_the_client_leaves_a_command_to_an_admin_once() -> None:
    client = mock.Mock(get=lambda _path: {"Role": "operator", "Allowed": []})
    client.host.endpoint.url = "tcp://manager:2376"
    error = CliError("run 'pyswarm node failover h3', or see 'pyswarm status'")
    reword_error(client, error)
    reword_error(client, error)
    assert str(error) == "run 'pyswarm node failover h3' (which an admin has to run), or see 'pyswarm status'"
