"""Backups on a node's disk and in S3, when they are damaged and when the swarm is restored from an older file."""

import shlex
from pathlib import Path

import pytest
from lab.names import lab_of
from support import conda_forge
from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.s3_server import ACCESS_KEY, SECRET_KEY, S3Server, serving_on_switch
from support.volume_commands import inside, pyswarm, refused, start

from pyswarm.overlay.linux.netns import entered

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(900)]

ON_H1 = ("--constraint", "node.hostname==h1")


def test_the_list_of_backups_follows_the_stores(tmp_path: Path) -> None:
    require_binary("restic", "rsync")
    conda_forge.program("rclone")  # it cannot be installed from the lab's network, where the server starts
    with Cluster.on_a_new_lab("sto", hosts=2, managers=1, default_backups=False) as cluster:
        lab = cluster.lab
        with entered(f"/run/netns/{lab.netns('sw')}"):
            s3 = S3Server(tmp_path / "s3", lab_of(lab.prefix).switch_address)
        with serving_on_switch(lab, s3):
            start(cluster, "data", "", *ON_H1)
            replace_a_damaged_backup(cluster)
            restore_an_older_swarm(cluster, s3, tmp_path)


def states(cluster: Cluster) -> dict[str, str]:
    return {backup["ID"]: backup["State"] for backup in cluster.get("/pyswarm/backups")}


def back_up(cluster: Cluster, volume: str = "data") -> str:
    return pyswarm(cluster, "volume", "backup", volume).split()[-1]


def replace_a_damaged_backup(cluster: Cluster) -> None:
    repositories = cluster.lab.datadir / "h2/pyswarm-volumes/backups/volumes"
    intact = back_up(cluster)
    digest = inside(cluster, "data", "head -c 3000000 /dev/urandom > /data/table; md5sum /data/table")
    damaged = back_up(cluster)
    with max(repositories.glob("*/data/*/*"), key=lambda pack: pack.stat().st_size).open("r+b") as pack:
        pack.seek(100_000)
        pack.write(bytes(16))
    refused(cluster, "volume", "restore", damaged, "copy")
    wait_until(lambda: states(cluster) == {intact: "good", damaged: "damaged"}, 120, "both are verified", 1.0)

    (problem,) = (each for each in cluster.get("/pyswarm/status")["Problems"] if each["Kind"] == "backup")
    for command in problem["Commands"]:
        pyswarm(cluster, *shlex.split(command)[1:])
    assert "damaged" not in pyswarm(cluster, "status")
    (new,) = states(cluster).keys() - {intact}
    pyswarm(cluster, "volume", "restore", new, "h1/copy")
    start(cluster, "copy")
    assert inside(cluster, "copy", "md5sum /data/table") == digest

    pyswarm(cluster, "backup", "rm", intact)
    wait_until(
        lambda: {pack.parents[2].suffix for pack in repositories.glob("*/data/*/*")} == {".1"},
        60,
        "the damaged repository is deleted",
    )


def restore_an_older_swarm(cluster: Cluster, s3: S3Server, directory: Path) -> None:
    lab, (pruned,) = cluster.lab, states(cluster)
    start(cluster, "other", "", *ON_H1)
    on_disk = back_up(cluster, "other")
    (directory / "s3.key").write_text(f"{ACCESS_KEY}:{SECRET_KEY}\n")
    pyswarm(cluster, "secret", "create", "s3key", str(directory / "s3.key"))
    (directory / "recovery.key").write_text(
        pyswarm(cluster, "backup", "store", "add", "offsite", s3.url, "--secret", "s3key")
    )
    older = wait_until(lambda: next(s3.bucket_dir.glob("swarms/*/*.backup"), None), 60, "the swarm is saved")
    pyswarm(cluster, "backup", "rm", pruned)
    start(cluster, "later", "", *ON_H1)
    in_s3 = {back_up(cluster), back_up(cluster, "later")}
    records = lab.datadir / "h2/pyswarm-volumes/backups/records"
    wait_until(lambda: len(list(records.glob("*/*"))) == 1, 60, "the removed backup is pruned")

    lab.off("h2")
    pyswarm(cluster, "swarm", "leave", "--force")
    key = f"--passphrase-file={directory}/recovery.key"
    pyswarm(cluster, "swarm", "restore", str(older), key, "--advertise-addr", lab.ip("h1"))
    wait_until(lambda: states(cluster).keys() == {pruned, on_disk, *in_s3}, 60, "the backups in S3 are found")
    lab.up(2)
    wait_until(lambda: states(cluster) == dict.fromkeys({on_disk, *in_s3}, "good"), 120, "h2 is read")
    pyswarm(cluster, "volume", "restore", pyswarm(cluster, "backup", "ls", "-q", "later"), "h1/found")
