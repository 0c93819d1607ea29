"""A planned rotation of the WireGuard key. Nothing is encrypted, so no tunnel is made."""

import asyncio
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

from pyswarm.common.runtime.clock import SystemClock
from pyswarm.overlay.transport.encrypted import Encrypted
from pyswarm.overlay.wireguard import service
from pyswarm.overlay.wireguard.service import TunnelPaths, WireGuard


async def test_a_restart_does_not_cancel_a_rotation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "why_unavailable", str)
    monkeypatch.setattr(service, "ROTATION_START_S", 0.0)
    reported: asyncio.Queue[str] = asyncio.Queue()

    async def started() -> WireGuard:
        wireguard = WireGuard(
            node_id="n1",
            underlay_addr="127.0.0.1",
            transport=Encrypted(),
            paths=TunnelPaths(tmp_path / "wireguard.key", tmp_path),
            clock=SystemClock(),
            collectors=CollectorRegistry(),
            on_change=lambda key, _error: reported.put_nowait(key),
            on_namespace=lambda: None,
        )
        await wireguard.start()
        return wireguard

    first = await started()
    first.rotate(3600)
    await first.stop()
    second = await started()
    try:
        async with asyncio.timeout(10):
            keys = [await reported.get() for _ in range(3)]
    finally:
        await second.stop()
    assert keys[0] == keys[1] != keys[2]
    assert [path.name for path in tmp_path.iterdir()] == ["wireguard.key"]
