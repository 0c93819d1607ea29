"""Large data stays out of a real S3 store until the user agrees."""

import shlex
from pathlib import Path

import pytest
from lab.names import lab_of
from support import conda_forge
from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.s3_server import ACCESS_KEY, SECRET_KEY, S3Server, serving_on_switch
from support.volume_commands import inside, pyswarm, start

from pyswarm.overlay.linux.netns import entered

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(900)]

THRESHOLD_BYTES = 5 * 10**6


def test_large_data_goes_to_s3_after_the_command_that_the_status_names(tmp_path: Path) -> None:
    require_binary("restic", "rsync")
    conda_forge.program("rclone")  # it cannot be installed from the lab's network, where the server starts
    with Cluster.on_a_new_lab("ls3", hosts=2, managers=1, default_backups=False) as cluster:
        lab = cluster.lab
        with entered(f"/run/netns/{lab.netns('sw')}"):
            s3 = S3Server(tmp_path / "s3", lab_of(lab.prefix).switch_address)

        def bucket_bytes() -> int:
            return sum(path.stat().st_size for path in s3.bucket_dir.rglob("data/*/*"))

        def commands() -> list[str]:
            # On a busy machine, a backup that is due each minute can also be reported as overdue.
            problems = cluster.get("/pyswarm/status")["Problems"]
            return [line for found in problems if found["ID"].endswith("/s3") for line in found["Commands"]]

        with serving_on_switch(lab, s3):
            (tmp_path / "s3.key").write_text(f"{ACCESS_KEY}:{SECRET_KEY}\n")
            pyswarm(cluster, "secret", "create", "s3key", str(tmp_path / "s3.key"))
            pyswarm(cluster, "backup", "store", "add", "offsite", s3.url, "--secret", "s3key")
            start(cluster, "photos")
            fill = f"head -c {2 * THRESHOLD_BYTES} /dev/urandom > /data/film; touch -t 202001010000 /data/film"
            inside(cluster, "photos", fill)
            settings = ("--volume-backup-every", "1m", "--large-data-bytes", str(THRESHOLD_BYTES))
            pyswarm(cluster, "swarm", "update", *settings)

            agree, _decline = wait_until(commands, 240, "the status asks about S3", 1.0)
            assert "node h" in pyswarm(cluster, "backup", "ls")
            assert "offsite" not in pyswarm(cluster, "backup", "ls")
            assert bucket_bytes() < THRESHOLD_BYTES  # The bucket has the service's image.

            pyswarm(cluster, *shlex.split(agree)[1:])
            wait_until(lambda: "offsite" in pyswarm(cluster, "backup", "ls"), 120, "S3 has a backup", 1.0)
            assert bucket_bytes() > THRESHOLD_BYTES
            assert not commands()
