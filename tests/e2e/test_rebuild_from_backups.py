"""A new swarm is built from the export, the stack file and the bucket of a lost swarm, with real PostgreSQL. The
new swarm's S3 key may only read.
"""

import re
import shlex
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml
from lab.names import lab_of
from support import conda_forge, debian_image, postgres, s3_products
from support.bind import KEY, ZONE, bind
from support.cluster import Cluster
from support.env import require_binary, require_root, wait_until
from support.image_registry import ADDRESS, PASSWORD, USER, client_folder, image_registries, publish
from support.lab import Lab
from support.volume_commands import IDLE, inside

from pyswarm.overlay.linux.netns import entered

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1500)]

#: The notification target is a closed port of the manager's host.
TARGET_URL = f"json://127.0.0.1:9/{PASSWORD}"
TOOL_IMAGE = f"{ADDRESS}/tool:1"
_PSQL = "/usr/lib/postgresql/15/bin/psql --username=postgres --host=127.0.0.1 -At"
STACK = {
    "version": "3.8",
    "services": {
        "db": {
            "image": debian_image.NAME,
            "command": ["sh", "-ec", postgres.SERVE_NETWORK.replace("$", "$$")],
            "stop_signal": "SIGINT",
            "volumes": ["data:/data", "uploads:/uploads"],
            "networks": ["backend"],
            "secrets": ["db_password"],
            "configs": ["motd"],
            "healthcheck": {"test": f"{_PSQL} -c 'select 1'", "interval": "1s", "start_period": "5m"},
            "deploy": {"placement": {"constraints": ["node.labels.disk==ssd"]}},
        }
    },
    "volumes": {"data": {}, "uploads": {}},
    "networks": {"backend": {"external": True}},
    "secrets": {"db_password": {"external": True}},
    "configs": {"motd": {"external": True}},
}


class Operator:
    """Runs commands on a swarm's first manager, in a directory with the operator's files."""

    def __init__(self, lab: Lab, manager: str, directory: Path) -> None:
        self.cluster = Cluster(lab, 3, 1)
        self.cluster.ask = manager
        self.directory = directory
        (directory / "secrets").mkdir(parents=True)
        self.write("stack.yml", yaml.safe_dump(STACK))
        self.write("secrets/db_password", PASSWORD)
        self.write("secrets/dns_key", KEY)

    def write(self, name: str, text: str) -> None:
        (self.directory / name).write_text(text)

    def run(self, line: str, *, exit_code: int = 0, host: str = "") -> str:
        """Returns the standard output of a command that succeeds, and the error output of any other."""
        argv = (
            "env",
            f"--chdir={self.directory}",
            f"DOCKER_CONFIG={self.directory}",
            "pyswarm",
            *shlex.split(line),
        )
        done = self.cluster.lab.sh(host or self.cluster.ask, *argv, check=False, timeout_s=600)
        print(f"$ pyswarm {line}\n{done.stdout}{done.stderr}", flush=True)
        assert done.returncode == exit_code
        return done.stderr if exit_code else done.stdout

    def sql(self, statement: str) -> str:
        return inside(self.cluster, "shop_db", f'{_PSQL} -c "{statement}"')


def test_five_commands_make_a_new_swarm_serve_the_data_of_a_lost_one(tmp_path: Path) -> None:
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft", "restic", "rsync")
    conda_forge.program("garage")  # it cannot be installed from the lab's network, where the server starts
    with Lab("reb") as lab, ExitStack() as servers:
        lab.down()
        lab.up(3)
        switch, address = lab.netns("sw"), lab_of(lab.prefix).switch_address
        dns = servers.enter_context(bind(tmp_path / "bind", address, switch))
        with entered(f"/run/netns/{switch}"):
            endpoint = servers.enter_context(s3_products.garage(tmp_path / "s3", address))

        def objects() -> set[tuple[object, ...]]:
            with entered(f"/run/netns/{switch}"):
                listed = s3_products.admin(endpoint).list_objects(s3_products.BUCKET, recursive=True)
                return {(found.object_name, found.etag, found.last_modified) for found in listed}

        first, second = Operator(lab, "h1", tmp_path / "first"), Operator(lab, "h2", tmp_path / "second")
        servers.enter_context(image_registries(lab, first.cluster.hosts, tmp_path))
        publish(lab, client_folder(tmp_path / "client", PASSWORD), TOOL_IMAGE, "busybox:latest")
        # This image is too large to be pushed in good time.
        postgres.import_image(first.cluster, ["h1", "h3"])
        build(first, f"s3+http://{endpoint}/{s3_products.BUCKET}?region={s3_products.REGION}", dns.server)
        export, recovery_key = first.run("swarm export"), first.run("backup key -q").strip()
        for private in (PASSWORD, recovery_key, s3_products.SECRET_KEY):
            assert private not in export
        assert all(yaml.safe_load(export).values()), "the swarm has something of every kind"
        lab.off("h1")
        bucket = objects()

        second.write("swarm.yml", export.replace("  h1:\n", "  h3:\n"))
        rebuild(second, recovery_key)
        assert second.sql("table orders") == "ann@example.org"
        assert (
            inside(second.cluster, "shop_db", "cat /uploads/logo /run/secrets/db_password") == f"logo\n{PASSWORD}"
        )
        assert inside(second.cluster, "tool", "echo $TOKEN") == PASSWORD
        second.run("swarm diff --exit-code swarm.yml")
        assert_same_export(export, second.run("swarm export"))
        use_the_backups_again(second)
        assert objects() == bucket


def build(first: Operator, bucket_url: str, dns_server: str) -> None:
    """Makes a swarm with something of every kind, and backs up its stack."""
    first.write("motd", "Welcome to $HOME\n")
    first.write("s3.key", f"{s3_products.ACCESS_KEY}:{s3_products.SECRET_KEY}")
    for line in (
        f"swarm init --advertise-addr {first.cluster.lab.ip('h1')}",
        "swarm update --task-history-limit 7 --volume-trash 2d",
        "node update --label-add disk=ssd h1",
        "network create --driver overlay --attachable --subnet 10.44.0.0/24 backend",
        "secret create db_password secrets/db_password",
        "secret create dns_key secrets/dns_key",
        "config create motd motd",
        "user create ann --role operator --stack shop --secret db_password",
        f"notify add ops {TARGET_URL}",
        f"domain zone add {ZONE} --provider rfc2136 --server {dns_server} --secret dns_key",
        f"login --username {USER} --password {PASSWORD} {ADDRESS}",
        f"service create -d --name tool --network backend -e TOKEN={PASSWORD} {TOOL_IMAGE} sh -c '{IDLE}'",
        "secret create s3key s3.key",
        f"backup store add offsite {bucket_url} --secret s3key",
        "secret rm s3key",
        "stack deploy --detach=false -c stack.yml shop",
    ):
        first.run(line)
    first.sql("create table orders as select 'ann@example.org' as email")
    inside(first.cluster, "shop_db", "echo logo > /uploads/logo")
    first.run("stack backup shop")


def rebuild(second: Operator, recovery_key: str) -> None:
    """Runs the five commands. The commands between them are refused, or only read."""
    lab = second.cluster.lab
    created = second.run(f"swarm init --advertise-addr {lab.ip('h2')}")
    second.run(re.findall(r"swarm join --token \S+ \S+", created)[0], host="h3")
    lacking = second.run("stack deploy -c stack.yml shop", exit_code=1)
    for lack in ('network "backend"', "secret not found: db_password", "config not found: motd"):
        assert lack in lacking
    variables = {
        "STORE_OFFSITE_CREDENTIALS": f"{s3_products.READER_ACCESS_KEY}:{s3_products.READER_SECRET_KEY}",
        "STORE_OFFSITE_RECOVERY_KEY": recovery_key,
        "NOTIFY_OPS_URL": TARGET_URL,
        "REGISTRY_127_0_0_1_5000_PASSWORD": PASSWORD,
        "SERVICE_TOOL_TOKEN": PASSWORD,
    }
    second.write(".env", "".join(f"{name}={value}\n" for name, value in variables.items()))
    applied = second.run("swarm apply --force swarm.yml")
    assert "read" in applied
    assert recovery_key not in applied
    second.run("stack deploy --detach=false -c stack.yml shop")

    def has_own_backup() -> bool:
        return any(backup["Store"] != "offsite" for backup in second.cluster.get("/pyswarm/backups"))

    # An operator may be slow, and the newest backup is then that of the empty database.
    wait_until(has_own_backup, 300, "the new swarm has backed up its empty volumes", 2.0)
    assert "from the read-only store offsite" in second.run("stack restore --force shop")


def assert_same_export(first_text: str, second_text: str) -> None:
    first, second = yaml.safe_load(first_text), yaml.safe_load(second_text)
    assert first.pop("nodes")["h1"] == second.pop("nodes")["h3"]
    assert second["backup_stores"]["offsite"].pop("read_only")
    assert first == second


def use_the_backups_again(second: Operator) -> None:
    """Reads the lost swarm's backup in every other way, and sees that the new swarm's own backups now go first."""
    backups = [backup for backup in second.cluster.get("/pyswarm/backups") if backup["Store"] == "offsite"]
    newest = max((b for b in backups if b["Volume"] == "shop_uploads"), key=lambda backup: backup["CreatedAt"])
    second.run(f"backup verify {newest['ID']}")
    assert second.run(f"backup download {newest['ID']} --path logo") == "logo\n"
    second.run(f"volume restore {newest['ID']} h2/copy")
    assert (
        second.cluster.lab.docker("h2", "run", "--rm", "-v", "copy:/d", "busybox", "cat", "/d/logo").stdout
        == "logo\n"
    )

    second.sql("insert into orders values ('bob@example.org')")
    second.run("stack backup shop")
    second.run("stack restore --force shop")
    assert second.sql("select count(*) from orders") == "2"
    second.run("stack restore --force --from offsite shop")
    assert second.sql("select count(*) from orders") == "1"
