"""Every command works or is refused for a viewer and an operator. None ends in an internal error, as it does when
it expects more of an answer than such a user is shown."""

from pathlib import Path

import click
import pytest
from msgspec.structs import replace
from support.command_tree import all_commands
from support.compose_swarm import compose_swarm
from support.etcd_lab import free_port
from support.programs import run

from pyswarm.common.types import ContainerStatus
from pyswarm.manager.consensus.state import Transaction

pytestmark = pytest.mark.slow

#: Separated by semicolons; those that remove something come last. Nobody listens at ``{closed}``.
LINES = """
version; info; info --format json; help; status; status --format json; support; events --until 0s
events --audit --until 0s; timeline; timeline app; login --ls; login -u a -p b {closed}; logout {closed}
backup ls; backup download b -o b.tar; backup verify b; backup key; backup recover -f; backup rm b
backup store add s s3://{closed}/b --secret app_key; backup store ls; backup store rm -f s
config create app_new file; config inspect app_conf; config inspect --pretty app_conf; config ls
config update -d app_conf file; config rm app_new
secret create app_new file; secret inspect app_key; secret inspect --pretty app_key; secret ls
secret update -d app_key file; secret rm app_new
context create own --docker host={host}; context inspect; context ls; context show; context use default
context rm -f own
domain ca; domain ls; domain release app.test/admin; domain renew app.test; domain revoke app.test
domain zone add app.test --provider rfc2136 --server {closed} --secret app_key; domain zone ls
domain zone rm app.test
image ls; image outdated; image prune -f; image push busybox
network create -d overlay app_new; network check; network connect app_default c; network disconnect app_default c
network update --isolate report app_default; network refused app_default
network inspect app_default; network inspect -v app_default; network ls; network rm app_new; network prune -f
node add {closed}; node demote h1; node promote h1; node failover --dry-run h1; node inspect self h1
node inspect --pretty self h1; node ls; node ps; node ps h1 h2; node readmit h1; node rm h1
node reboot {closed}; node update --label-add a=b h1
notify add ops json://{closed}; notify ls; notify test ops; notify silence 1m; notify rm ops
operation cancel o; operation ls; operation wait o
service create -d --no-resolve-image --name app_new busybox sleep 999; service inspect app_web
service inspect --pretty app_web; service logs app_web; service ls; service ps app_web; service stats --no-stream
service top app_web; service why app_web; service exec app_web true; service cp app_web:/etc/hostname copy
service port-forward app_absent 80; service scale -d app_web=1; service update -d --label-add a=b app_web
service rollback -d app_web; service rm app_new; task inspect app_web.1; task inspect --pretty app_web.1
swarm advertise; swarm backup backup; swarm ca; swarm ca --rotate; swarm init; swarm join --token t {closed}
swarm join-token worker; swarm leave; swarm rebalance --dry-run; swarm restore file; swarm unlock
swarm unlock-key; swarm update --task-history-limit 3; swarm upgrade {closed}
swarm export; swarm diff swarm.yml; swarm apply -f swarm.yml
swarm move-in undo {closed}; swarm move-in finish {closed}
user ca; user create bob --role viewer; user ls; user update ann --renew; user rm bob
volume adopt app_data; volume backup -d app_data; volume failover -f app_data; volume inspect app_data; volume ls
volume move -d app_data h2; volume prune -f; volume restore -d b app_other; volume update --standby 0 app_data
volume restore-unsent -f h1/app_data-unsent; volume rm app_data; volume undelete app_data
compose config; compose version; compose ls; compose ps; compose images; compose diff; compose build
compose events --until 0s; compose logs; compose port web 80; compose top; compose stats --no-stream
compose exec -T web true; compose cp web:/etc/hostname copy; compose cp file web:/tmp
compose run -d web true; compose wait absent; compose backup; compose drill --dry-run; compose restore -f
compose up --wait-timeout 5; compose pull; compose restart db; compose kill db; compose stop db; compose start db
compose history; compose rollback; compose update 0
compose rm -f; stack config -c compose.yaml; stack ls; stack ps app; stack services app
stack history app; stack rollback app; compose promote; stack promote app; service promote app_web
stack diff -c compose.yaml app; stack backup app; stack drill --dry-run app
stack restore -f app; stack update app 0; stack images app; stack events --until 0s app; stack logs app
stack port app web 80; stack top app; stack stats --no-stream app; stack exec -T app web true
stack cp app web:/etc/hostname copy; stack wait app absent; stack restart app web; stack kill app web
stack stop app web; stack start app web
stack deploy -d -c compose.yaml app; compose down -v; compose down; stack rm app
"""
#: These do not ask the API as this user, except for the dashboard, which passes its answers on.
NOT_RUN = {"dashboard", "doctor", "network capture", "swarm create"}
SERVICES = {
    "web": {
        "image": "busybox",
        "command": "httpd -f",
        "init": True,
        "ports": ["8080:80"],
        "secrets": ["key"],
        "configs": ["conf"],
    },
    "db": {"image": "busybox", "command": "sleep 999", "init": True, "volumes": ["data:/data"]},
}
TOP = {"secrets": {"key": {"file": "file"}}, "configs": {"conf": {"file": "file"}}, "volumes": {"data": {}}}


def lines() -> list[str]:
    return [line.strip() for line in LINES.replace("\n", ";").split(";") if line.strip()]


def give_containers(tx: Transaction) -> None:
    for task in list(tx.view.tasks.values()):
        container = ContainerStatus(container_id=task.id.encode().hex().ljust(64, "0"))
        tx.update(replace(task, status=replace(task.status, container_status=container)))


def test_every_command_is_tried() -> None:
    every = (path for path, command in all_commands().items() if not isinstance(command, click.Group))
    assert {name for name in every if not any(f"{line} ".startswith(f"{name} ") for line in lines())} == NOT_RUN


@pytest.mark.parametrize("user", ["viewer", "operator --stack app --allow exec"])
async def test_no_command_ends_in_an_internal_error(
    user: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # This manager serves no logs.
    monkeypatch.setattr("pyswarm.gateway.streams.logs.OPEN_TIMEOUT_S", 0.0)
    async with compose_swarm(tmp_path, monkeypatch) as swarm:
        (swarm.directory / "file").write_text("content")
        (swarm.directory / "swarm.yml").write_text("users: {}")
        swarm.write(SERVICES, **TOP)
        await swarm.compose("up")
        await swarm.store.update(give_containers)
        swarm.api.rig.node.state = replace(swarm.api.rig.node.state, node_id=swarm.store.view.nodes.find("h1").id)
        host, closed = f"tcp://127.0.0.1:{swarm.api.port}", f"127.0.0.1:{free_port('127.0.0.1')}"
        env = {
            "DOCKER_HOST": host,
            "DOCKER_TLS_VERIFY": "1",
            "DOCKER_CERT_PATH": str(await swarm.api.new_user("ann", *user.split())),
            "DOCKER_CONFIG": str(tmp_path / "config"),
            "HOME": str(tmp_path),
        }
        assert "app_web" in (await run("pyswarm", "service", "ls", **env))[1]
        wrong = {}
        for line in lines():
            _, _, errors = await run("pyswarm", *line.format(host=host, closed=closed).split(), **env)
            # With a usage error, the command would not have been tried.
            if "internal error" in errors or "Traceback" in errors or "--help'" in errors:
                wrong[line] = errors
        assert wrong == {}
