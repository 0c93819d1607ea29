"""A daemon that cannot start etcd goes on trying, and etcd's log stays small, in virtual time."""

from pathlib import Path

from support.virtual_clock import VirtualClock

from pyswarm.common.runtime.failures import FailureRecord
from pyswarm.overlay.etcd.installed import InstalledEtcd
from pyswarm.overlay.etcd.plan import EtcdAssignment
from pyswarm.overlay.etcd.runner import LOG_CHECK_INTERVAL_S, LOG_LIMIT_BYTES, NOT_INSTALLED, EtcdRunner


def a_runner(tmp_path: Path, data_dir: Path, clock: VirtualClock) -> EtcdRunner:
    return EtcdRunner(
        certs_dir=tmp_path,
        data_dir=data_dir,
        addr="192.0.2.1",
        pid_file=tmp_path / "etcd.pid",
        node_id="n1",
        cluster_id="c1",
        installed=InstalledEtcd("no-such-program"),
        clock=clock,
    )


async def test_an_etcd_whose_folder_cannot_be_made_is_reported_and_started_later(
    tmp_path: Path, failures: FailureRecord
) -> None:
    clock, in_the_way = VirtualClock(), tmp_path / "data"
    in_the_way.touch()
    runner = a_runner(tmp_path, in_the_way / "etcd", clock)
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
        assert [failing.part for failing in failures.failing()] == ["etcd.process"]
        runner.apply(None)
        await clock.advance(1)
        assert failures.failing() == []
    finally:
        await runner.stop()


async def test_the_log_is_rotated_while_etcd_keeps_it_open(tmp_path: Path) -> None:
    clock, log = VirtualClock(), tmp_path / "etcd.log"
    runner = a_runner(tmp_path, tmp_path, clock)
    try:
        runner.apply(None)
        with log.open("ab", buffering=0) as output:
            for word in (b"first", b"second"):
                output.write(b"x" * 2 * LOG_LIMIT_BYTES + word)
                await clock.advance(LOG_CHECK_INTERVAL_S)
                older = (tmp_path / "etcd.log.1").read_bytes()
                assert (len(older), older.endswith(word)) == (LOG_LIMIT_BYTES, True)
            output.write(b"third")
            await clock.advance(LOG_CHECK_INTERVAL_S)
        assert log.read_bytes() == b"third"
    finally:
        await runner.stop()


async def test_the_release_is_found_of_an_etcd_that_does_not_support_arm(tmp_path: Path) -> None:
    program = tmp_path / "etcd"
    program.write_text(
        '#!/bin/sh\n[ "$ETCD_UNSUPPORTED_ARCH" = arm64 ] || exit 1\n'
        "echo running etcd on unsupported architecture\necho etcd Version: 3.4.30\n"
    )
    program.chmod(0o755)
    assert await InstalledEtcd(str(program)).release() == (3, 4)
