"""On a simulated swarm: every option that takes an object's name also takes its ID, and any letter case."""

import re
import socket
import subprocess
import sys
from collections.abc import Iterator
from typing import NamedTuple
from unittest import mock

import click
import grpc.aio
import msgspec
import pytest
from support.offline import offline
from support.simulated.world import World, simulated_swarm

from pyswarm.cli.deploy.history import notes
from pyswarm.cli.main import root
from pyswarm.common.errors import InvalidArgument
from pyswarm.manager.control import backup_stores, zones

pytestmark = pytest.mark.slow

NAMES = {"secret": "Token", "config": "Settings", "network": "Back", "service": "Proxy", "node": "h1"}
_TAKES_OBJECT = re.compile(r"--(secret|config|network|node|depends-on|domain-auth)(-add|-rm)?$")
_NAMES_OBJECT = re.compile(r"(SECRET|CONFIG|NETWORK|NODE|SERVICE)\b")
CREATE, UPDATE = "service create -d --name web --replicas 0", "service update -d"


class Case(NamedTuple):
    """How an option is tried. In ``line``, REF stands for the reference to an object of the ``kind``, BACKUP for
    a backup and DIR for a new path. ``before`` prepares the swarm, and
    ``undo`` makes the next try possible.
    """

    kind: str
    line: str
    before: tuple[str, ...] = ()
    undo: str = ""


def created(kind: str, option: str) -> Case:
    return Case(kind, f"{CREATE} {option} REF app", undo="service rm web")


def updated(kind: str, option: str, present: str = "") -> Case:
    return Case(kind, f"{UPDATE} {option} REF web", (f"{CREATE} {present} app",), "service rm web")


def granted(kind: str) -> Case:
    return Case(kind, f"user update ann --{kind} REF", undo=f"user update ann --{kind}=")


CASES = {
    "service create --secret": created("secret", "--secret"),
    "service create --config": created("config", "--config"),
    "service create --network": created("network", "--network"),
    "service create --depends-on": created("service", "--depends-on"),
    "service create --domain-auth": created("secret", "--domain shop.test --domain-auth"),
    "service create --domain-certificate": created("secret", "--domain shop.test --domain-certificate"),
    "service update --secret-add": updated("secret", "--secret-add"),
    "service update --secret-rm": updated("secret", "--secret-rm", "--secret Token"),
    "service update --config-add": updated("config", "--config-add"),
    "service update --config-rm": updated("config", "--config-rm", "--config Settings"),
    "service update --network-add": updated("network", "--network-add"),
    "service update --network-rm": updated("network", "--network-rm", "--network Back"),
    "service update --depends-on-add": updated("service", "--depends-on-add"),
    "service update --depends-on-rm": updated("service", "--depends-on-rm", "--depends-on Proxy"),
    "service update --domain-auth": updated("secret", "--domain-auth", "--domain shop.test"),
    "service update --domain-certificate": updated("secret", "--domain-certificate", "--domain shop.test"),
    "network update --shared-add": Case(
        "service", "network update Back --shared-add REF", undo="network update Back --shared-rm Proxy"
    ),
    "network update --shared-rm": Case(
        "service", "network update Back --shared-rm REF", ("network update Back --shared-add Proxy",)
    ),
    "user create --secret": Case(
        "secret", "user create bob --role operator --stack s --secret REF -o DIR", undo="user rm bob"
    ),
    "user create --config": Case(
        "config", "user create bob --role operator --stack s --config REF -o DIR", undo="user rm bob"
    ),
    "user update --secret": granted("secret"),
    "user update --config": granted("config"),
    "domain zone add --secret": Case(
        "secret", "domain zone add shop.test --provider rfc2136 --server 127.0.0.1 --secret REF"
    ),
    "backup store add --secret": Case("secret", "backup store add far s3://127.0.0.1/backups --secret REF"),
    "backup recover --node": Case("node", "backup recover --node REF"),
    "backup verify --node": Case("node", "backup verify --node REF BACKUP"),
    "volume restore --node": Case("node", "volume restore --node REF BACKUP copy", undo="volume rm copy"),
    "volume prune --node": Case("node", "volume prune -f --node REF"),
    "image prune --node": Case("node", "image prune -f --node REF"),
}
#: The simulated swarm cannot run these commands. ``image push`` finds its nodes as ``image prune`` does, and
#: ``backup download`` as ``backup verify`` does. test_support.py has the test of ``support``.
NOT_SIMULATED = ("backup download --node", "image push --node", "support --node")


def object_options(command: click.Command, path: tuple[str, ...] = ()) -> Iterator[str]:
    """Yields the options that take an object, judged by their names and by their values' names in the help."""
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from object_options(command.get_command(context, name), (*path, name))
    for option in command.params:
        if not isinstance(option, click.Option) or option.is_flag or option.hidden or option.metavar == "FILE":
            continue
        if _TAKES_OBJECT.match(option.opts[-1]) or _NAMES_OBJECT.match(option.metavar or ""):
            yield " ".join((*path, option.opts[-1]))


def test_every_option_that_takes_an_object_has_a_case() -> None:
    assert sorted(object_options(root)) == sorted((*CASES, *NOT_SIMULATED))


def run(world: World, line: str) -> None:
    outcome = world.pyswarm(*line.split())
    assert outcome.is_ok, outcome.output


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    folder = tmp_path_factory.mktemp("swarm")
    # These commands end right after the lookup of their secret, so that no server is asked.
    found = InvalidArgument("the secret was found")
    with (
        offline() as attempts,
        mock.patch.object(notes, "_commit", return_value=""),
        mock.patch.object(zones, "ask_provider", side_effect=found),
        mock.patch.object(backup_stores, "parse_credentials", side_effect=found),
        simulated_swarm(folder, 1, mock.Mock(), workers=1) as made,
    ):
        (content := folder / "content").write_text("ann:$2y$05$" + "a" * 53)
        run(made, f"secret create Token {content}")
        run(made, f"config create Settings {content}")
        run(made, "network create -d overlay Back")
        run(made, "service create -d --name Proxy --replicas 0 app")
        run(made, f"user create ann --role operator --stack s -o {folder / 'ann'}")
        made.write_project({"db": {"image": "app", "volumes": ["data:/data"]}}, {"data": {}})
        run(made, "compose up")
        run(made, "compose backup")
        yield made
    assert not attempts, "the command of a case needs a stub for the server or program that it uses"


def test_no_case_can_reach_a_network() -> None:
    with offline() as attempts:
        for attempt in (
            socket.socket,
            lambda: socket.getaddrinfo("127.0.0.1", None, flags=socket.AI_NUMERICHOST),
            lambda: grpc.aio.insecure_channel("unix:/nonexistent"),
            lambda: subprocess.run([sys.executable, "-c", ""], check=True),
        ):
            with pytest.raises(PermissionError):
                attempt()
    assert len(attempts) == 4


def stored(world: World) -> str:
    """Returns the settings that the options write."""
    view = world.store.view
    services = sorted((service.spec for service in view.services.values()), key=lambda spec: spec.name)
    network = view.networks.find("Back")
    grants = [(user.secrets, user.configs) for user in view.cluster.access.users]
    return msgspec.json.encode((services, network.isolation, grants)).decode()


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_an_id_and_another_letter_case_do_what_the_name_does(
    world: World, case: Case, tmp_path_factory: pytest.TempPathFactory
) -> None:
    name = NAMES[case.kind]
    object_id = getattr(world.store.view, f"{case.kind}s").find(name).id
    command = case.line.replace("BACKUP", next(iter(world.store.view.backups.values())).id)
    results = []
    for ref in (name, object_id, object_id[:12], name.swapcase(), "missing"):
        for line in case.before:
            run(world, line)
        output = tmp_path_factory.mktemp("output") / "out"
        outcome = world.pyswarm(*command.replace("REF", ref).replace("DIR", str(output)).split())
        error = "" if outcome.is_ok else outcome.output.splitlines()[-1].replace(ref, name)
        results.append((error, stored(world)))
        if case.undo:
            world.pyswarm(*case.undo.replace("Proxy", ref).split())
    *found, missing = results
    assert found == [found[0]] * len(found)
    assert missing != found[0], "the case has to get as far as the lookup"


def test_a_short_name_is_not_taken_for_the_beginning_of_an_id(world: World) -> None:
    ref = world.store.view.secrets.find("Token").id[:2]
    assert f"secret not found: {ref}" in world.pyswarm(*f"{CREATE} --secret {ref} app".split()).output
