"""A daemon that cannot start etcd goes on trying, in virtual time."""

from pathlib import Path

from support.virtual_clock import VirtualClock

from pyswarm.overlay.etcd.installed import InstalledEtcd
from pyswarm.overlay.etcd.plan import EtcdAssignment
from pyswarm.overlay.etcd.runner import NOT_INSTALLED, EtcdRunner


async def test_an_etcd_whose_folder_cannot_be_made_is_reported_and_started_later(tmp_path: Path) -> None:
    clock, in_the_way = VirtualClock(), tmp_path / "data"
    in_the_way.touch()
    runner = EtcdRunner(
        certs_dir=tmp_path,
        data_dir=in_the_way / "etcd",
        addr="192.0.2.1",
        pid_file=tmp_path / "etcd.pid",
        node_id="n1",
        cluster_id="c1",
        installed=InstalledEtcd("no-such-program"),
        clock=clock,
    )
    try:
        runner.apply(None)
        await clock.advance(1)
        runner.apply(EtcdAssignment(1, 1, "t", "", "new"))
        await clock.advance(60)
        assert runner.trouble.startswith("etcd cannot be started: [Errno 20] Not a directory")
        in_the_way.unlink()
        await clock.advance(60)
        # This is found out after the folder was made.
        assert runner.trouble == NOT_INSTALLED
    finally:
        await runner.stop()
