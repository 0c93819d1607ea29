"""A swarm and all its hosts are lost. New hosts, the S3 store and the recovery key bring it back."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from lab.names import lab_of
from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.lab import Lab
from support.s3_server import ACCESS_KEY, SECRET_KEY, S3Server

from pyswarm.common.backupstores.keys import new_recovery_key, repository_password
from pyswarm.overlay.linux.netns import entered

pytestmark = [pytest.mark.e2e, pytest.mark.long]

IDLE = 'trap "exit 0" TERM; while :; do sleep 60 & wait; done'
SHOW = "cat /built /run/secrets/password; md5sum /data/table; stat -c %u /data/table"


def pyswarm(lab: Lab, *argv: str) -> str:
    return lab.sh("h1", "pyswarm", *argv, timeout_s=300).stdout.strip()


def refused(lab: Lab, *argv: str) -> str:
    done = lab.sh("h1", "pyswarm", *argv, check=False)
    assert done.returncode == 1
    return done.stderr


def inside(cluster: Cluster, script: str) -> str:
    (task,) = wait_until(lambda: cluster.running("db"), 120, "db runs")
    return cluster.lab.docker(task.node, "exec", task.container, "sh", "-c", script).stdout


@contextmanager
def serving(lab: Lab, s3: S3Server) -> Iterator[None]:
    try:
        with entered(f"/run/netns/{lab.netns('sw')}"):
            s3.start()
        yield
    finally:
        s3.stop()


def test_new_hosts_the_store_and_the_key_bring_everything_back(tmp_path: Path) -> None:
    require_binary("restic", "btrfs")
    s3_key, key, wrong_key = (tmp_path / name for name in ("s3.key", "recovery.key", "wrong.key"))
    s3_key.write_text(f"{ACCESS_KEY}:{SECRET_KEY}\n")
    wrong_key.write_text(new_recovery_key())
    (tmp_path / "Dockerfile").write_text("FROM busybox:latest\nCOPY wrong.key /built\n")
    with Cluster.on_a_new_lab("rec", hosts=2, managers=1) as cluster:
        lab = cluster.lab
        with entered(f"/run/netns/{lab.netns('sw')}"):
            s3 = S3Server(tmp_path / "s3", lab_of(lab.prefix).switch_address)
        with serving(lab, s3):
            pyswarm(lab, "secret", "create", "s3key", str(s3_key))
            added = pyswarm(lab, "backup", "store", "add", "offsite", s3.url, "--secret", "s3key")
            key.write_text(pyswarm(lab, "backup", "key", "-q"))
            assert key.read_text() in added
            pyswarm(lab, "secret", "create", "password", str(tmp_path / "Dockerfile"))
            lab.docker("h1", "build", "--network=none", "--tag", "own:1", str(tmp_path))
            pyswarm(
                lab, "service", "create", "-d", "--name", "db", "--constraint", "node.role==worker",
                "--secret", "password", "--mount", "source=data,target=/data,volume-opt=size=256M",
                "own:1", "sh", "-c", IDLE,
            )  # fmt: skip
            before = inside(cluster, f"seq 50000 > /data/table; chown 999 /data/table; {SHOW}")
            status = ("backup", "store", "ls", "--format", "{{.Status}}")
            wait_until(lambda: pyswarm(lab, *status) == "up to date", 120, "the image is in the store")
            pyswarm(lab, "volume", "backup", "data")
            assert "--force" in refused(lab, "backup", "store", "rm", "offsite")

        lab.down()
        lab.up(2)
        with serving(lab, s3):
            restore = ("swarm", "restore", s3.url, "--advertise-addr", lab.ip("h1"), "--s3-key-file", str(s3_key))
            assert "wrong recovery key" in refused(lab, *restore, "--recovery-key-file", str(wrong_key))
            pyswarm(lab, *restore, "--recovery-key-file", str(key))
            token = pyswarm(lab, "swarm", "join-token", "-q", "worker")
            lab.sh("h2", "pyswarm", "swarm", "join", "--token", token, f"{lab.ip('h1')}:2377")
            ready = ("node", "ls", "--format", "{{.Status}}")
            wait_until(lambda: pyswarm(lab, *ready).split().count("Ready") == 2, 60, "the new hosts are ready")
            assert lab.docker("h2", "ps", "-aq").stdout == "", "the service waits for its data"

            assert "h2/data" in pyswarm(lab, "backup", "recover", "--force")
            wait_until(lambda: lab.docker("h2", "ps", "-q").stdout, 120, "the service starts")
            assert inside(Cluster(lab, 2, 1), SHOW) == before
            pyswarm(lab, "volume", "backup", "data")
            assert len(pyswarm(lab, "backup", "ls", "-q", "data").split()) == 2

        (images,) = s3.bucket_dir.glob("volumes/images-*")
        password = f"RESTIC_PASSWORD={repository_password(key.read_text(), images.name)}"
        load = f"{password} restic --no-cache -r {images} dump latest / | docker -H unix://{lab.engine('h1')} load"
        assert "own:1" in lab.sh("h1", "sh", "-c", load).stdout
