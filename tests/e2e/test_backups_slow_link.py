"""A volume is backed up to a real S3 server and restored, over 5 Mbit/s and with connections that are reset."""

from contextlib import ExitStack
from pathlib import Path

import pytest
from lab.names import lab_of
from support import conda_forge, s3_products
from support.cluster import Cluster
from support.env import require_binary
from support.s3_products import ACCESS_KEY, BUCKET, SECRET_KEY
from support.slow_link import slow_link
from support.steps import step
from support.volume_commands import inside, pyswarm, start

from pyswarm.overlay.linux.netns import entered

pytestmark = [pytest.mark.e2e, pytest.mark.long]

MIB = 1024**2
ON_THE_WORKER = ("--constraint", "node.role==worker", "--no-resolve-image")


@pytest.mark.timeout(900)
@pytest.mark.parametrize("product", ["minio", "garage"])
def test_a_volume_is_backed_up_and_restored(product: str, tmp_path: Path) -> None:
    require_binary("restic", "rsync")
    conda_forge.program(product)  # it cannot be installed from the lab's network, where the server starts
    with (
        Cluster.on_a_new_lab("slow", hosts=2, managers=1, default_backups=False) as cluster,
        ExitStack() as servers,
    ):
        lab, address = cluster.lab, lab_of(cluster.lab.prefix).switch_address
        with entered(f"/run/netns/{lab.netns('sw')}"):
            server = servers.enter_context(getattr(s3_products, product)(tmp_path, address))
            link = servers.enter_context(slow_link(server, 5e6 / 8, address))
        (tmp_path / "key").write_text(f"{ACCESS_KEY}:{SECRET_KEY}")
        pyswarm(cluster, "secret", "create", "s3key", str(tmp_path / "key"))
        link.resets_after_bytes = [1, 1]
        pyswarm(cluster, "backup", "store", "add", "far", f"http://{link.endpoint}/{BUCKET}", "--secret", "s3key")
        start(cluster, "db", "", *ON_THE_WORKER)
        written = inside(cluster, "db", f"head -c {36 * MIB} /dev/urandom > /data/table; md5sum /data/table")

        with step("back up"):
            link.resets_after_bytes = [2 * MIB, 9 * MIB]
            backup = pyswarm(cluster, "volume", "backup", "db").split()[-1]
        assert not link.resets_after_bytes
        with step("restore"):
            link.resets_after_bytes = [MIB] * 10
            pyswarm(cluster, "volume", "restore", backup, "copy")
        assert not link.resets_after_bytes
        start(cluster, "copy", "", *ON_THE_WORKER)
        assert inside(cluster, "copy", "md5sum /data/table") == written
