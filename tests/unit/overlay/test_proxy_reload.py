"""A reload of haproxy whose files are damaged."""

from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from support.virtual_clock import VirtualClock

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.proxy.process import HaproxyProcess


async def test_a_missing_file_of_alerts_is_an_overlay_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    proxy = HaproxyProcess(tmp_path, VirtualClock())
    monkeypatch.setattr(proxy, "_status", AsyncMock())
    with pytest.raises(OverlayError, match="cannot clear the proxy's alerts"):
        await proxy.reload()
