"""The example shop keeps its orders while its database is backed up, grown and moved, when the database's host is
lost, and when the whole swarm is."""

import re
import time
from pathlib import Path

import pytest
from lab.names import lab_of
from support import conda_forge
from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.s3_server import ACCESS_KEY, SECRET_KEY, S3Server, serving_on_switch
from support.shop import Shop
from support.steps import step
from support.volume_commands import details, inside, pyswarm, refused, size_mib, wait_for_standby

from pyswarm.common.backupstores.keys import new_recovery_key, repository_password
from pyswarm.overlay.linux.netns import entered

pytestmark = [pytest.mark.e2e, pytest.mark.long]

VOLUME, DATA_DIR = "shop_data", "/var/lib/postgresql"
#: The only manager must outlive the database's host.
PLACEMENT = "services: {db: {deploy: {placement: {constraints: [node.role == worker]}}}}"
#: A file of the image, a secret, and the owner and mode of the data.
SHOW = "cat /usr/local/bin/start.sh /run/secrets/postgres_password; stat -c '%u %g %a' $PGDATA"


@pytest.mark.timeout(1800)  # the images are built, and sent to five hosts
def test_the_shop_outlives_its_databases_host_and_then_its_swarm(tmp_path: Path) -> None:
    require_binary("restic", "btrfs")
    conda_forge.program("rclone")  # it cannot be installed from the lab's network, where the server starts
    with Cluster.on_a_new_lab("rec", hosts=3, managers=1, default_backups=False) as cluster:
        lab, shop = cluster.lab, Shop(cluster, tmp_path / "shop", is_protected=True)
        with entered(f"/run/netns/{lab.netns('sw')}"):
            s3 = S3Server(tmp_path / "s3", lab_of(lab.prefix).switch_address)
        with serving_on_switch(lab, s3):
            add_store(cluster, s3, tmp_path)
            with step("build and deploy"):
                shop.build()
                shop.deploy(PLACEMENT)
            before = inside(cluster, "shop_db", SHOW)
            back_up_grow_and_move(shop)
            lose_the_host(shop)
            with step("the last backup"), shop.taking_orders(["h1"]):
                status = ("backup", "store", "ls", "--format", "{{.Status}}")
                wait_until(lambda: pyswarm(cluster, *status) == "up to date", 120, "the images are stored", 1.0)
                backed_up_s = time.monotonic()
                pyswarm(cluster, "volume", "backup", VOLUME)
            assert "--force" in refused(cluster, "backup", "store", "rm", "offsite")
            backups = pyswarm(cluster, "backup", "ls", "-q", VOLUME).split()
            lost_host = shop.database_host()

        with step("all hosts are deleted, and two new ones are made"):
            lab.down()
            shop.allow_loss(backed_up_s, time.monotonic())
            lab.up(2)
        shop.cluster = cluster = Cluster(lab, hosts=2, managers=1)
        with serving_on_switch(lab, s3):
            restore_swarm(cluster, s3, tmp_path)
            with step(f"recover the volume of {lost_host}"):
                assert f"h2/{VOLUME}" in pyswarm(cluster, "backup", "recover", "--force")
                cluster.wait_running("shop_web", 2, timeout_s=180)
            assert inside(cluster, "shop_db", SHOW) == before
            assert size_mib(cluster, "shop_db", DATA_DIR) == 1536
            with step("new orders, and a new backup"), shop.taking_orders(cluster.hosts) as orders:
                backups.append(pyswarm(cluster, "volume", "backup", VOLUME).split()[-1])
            assert orders.failures == []
            shop.check_orders()
            assert sorted(pyswarm(cluster, "backup", "ls", "-q", VOLUME).split()) == sorted(backups)
        with step("restic alone reads an image"):
            assert re.search("shop-(app|db):latest", load_latest_image(cluster, s3, tmp_path))


def add_store(cluster: Cluster, s3: S3Server, keys_dir: Path) -> None:
    (keys_dir / "s3.key").write_text(f"{ACCESS_KEY}:{SECRET_KEY}\n")
    pyswarm(cluster, "secret", "create", "s3key", str(keys_dir / "s3.key"))
    added = pyswarm(cluster, "backup", "store", "add", "offsite", s3.url, "--secret", "s3key")
    key = pyswarm(cluster, "backup", "key", "-q")
    assert key in added
    (keys_dir / "recovery.key").write_text(key)


def back_up_grow_and_move(shop: Shop) -> None:
    cluster = shop.cluster
    database = cluster.starts_of("shop_db")
    with step("back up and grow"), shop.taking_orders(cluster.hosts) as orders:
        wait_until(lambda: "LastBackupAt" in details(cluster, VOLUME), 120, "the first scheduled backup", 1.0)
        pyswarm(cluster, "volume", "backup", VOLUME)
        pyswarm(cluster, "volume", "update", VOLUME, "--size", "1536M")
    assert (orders.failures, cluster.starts_of("shop_db")) == ([], database)
    assert size_mib(cluster, "shop_db", DATA_DIR) == 1536

    (target,) = {"h2", "h3"} - {shop.database_host()}
    with step("move"), shop.taking_orders(cluster.hosts) as orders:
        pyswarm(cluster, "volume", "move", VOLUME, target)
    print(f"{len(orders.failures)} requests failed during the move: {orders.failures[:1] + orders.failures[-1:]}")
    assert shop.database_host() == target
    shop.check_orders()


def lose_the_host(shop: Shop) -> None:
    cluster, host = shop.cluster, shop.database_host()
    with step("switch the database's host off, and fail over"), shop.taking_orders(["h1"]) as orders:
        copied_s = time.monotonic()
        standby = wait_for_standby(cluster, VOLUME, copied_s)
        orders.wait_for_more()
        cluster.lab.off(host)
        wait_until(lambda: cluster.node_state(host) == "down", 60, f"{host} is down")
        asked_s = time.monotonic()
        report = pyswarm(cluster, "volume", "failover", "--force", VOLUME)
        orders.wait_for_more(timeout_s=120)
    print(report)
    age = re.search(rf"The copy of {VOLUME} on {standby} is (?:(\d+)m)?(\d+)s old", report)
    assert age, report
    # The age was reported some time after the command began, so this allows no less than it promised.
    shop.allow_loss(max(copied_s, asked_s - 60 * int(age[1] or 0) - int(age[2])), asked_s)
    assert shop.database_host() == standby
    shop.check_orders()


def restore_swarm(cluster: Cluster, s3: S3Server, keys_dir: Path) -> None:
    lab = cluster.lab
    (keys_dir / "wrong.key").write_text(new_recovery_key())
    restore = ("swarm", "restore", s3.url, "--advertise-addr", lab.ip("h1"), f"--s3-key-file={keys_dir}/s3.key")
    with step("restore the swarm"):
        assert "wrong recovery key" in refused(cluster, *restore, f"--recovery-key-file={keys_dir}/wrong.key")
        pyswarm(cluster, *restore, f"--recovery-key-file={keys_dir}/recovery.key")
        token = pyswarm(cluster, "swarm", "join-token", "-q", "worker")
        lab.sh("h2", "pyswarm", "swarm", "join", "--token", token, f"{lab.ip('h1')}:2377")
        wait_until(
            lambda: [node["Status"]["State"] for node in cluster.nodes()].count("ready") == 2,
            60,
            "the new hosts are ready",
        )
    started = lab.docker("h2", "ps", "--all", "--quiet", "--filter", "name=shop_db").stdout
    assert started == "", "the database waits for its data"


def load_latest_image(cluster: Cluster, s3: S3Server, keys_dir: Path) -> str:
    (images,) = s3.bucket_dir.glob("volumes/images-*")
    password = repository_password((keys_dir / "recovery.key").read_text(), images.name)
    dump = f"RESTIC_PASSWORD={password} restic --no-cache -r {images} dump latest /"
    return cluster.lab.sh("h1", "sh", "-c", f"{dump} | docker -H unix://{cluster.lab.engine('h1')} load").stdout
