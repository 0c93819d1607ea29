"""Removing an nftables table while nftables fails to list it."""

import pytest

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux import table_reconciler
from pyswarm.overlay.linux.nft import Nft


def test_a_failed_listing_does_not_count_as_a_removed_table(monkeypatch: pytest.MonkeyPatch) -> None:
    class FailingNft(Nft):
        def __init__(self) -> None:
            self._context = self._socket = None

        def run(self, commands: str) -> str:
            raise OverlayError("cannot run nft: timed out")

    monkeypatch.setattr(table_reconciler, "Nft", FailingNft)
    with pytest.raises(OverlayError, match="timed out"):
        table_reconciler.TableReconciler("pyswarm").keep(None)
