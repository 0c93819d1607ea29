"""Which saved rulesets a kernel refuses at boot because of a routed network."""

from pathlib import Path

import pytest

from pyswarm.overlay.reachability import saved_ruleset
from pyswarm.overlay.reachability.saved_ruleset import unloadable_ruleset

ROUTED = "table netdev pyswarm_routed_4097 {\n}\n"
DEBIAN_12 = "6.1.0-28-amd64"


@pytest.fixture
def saved(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    path = tmp_path / "nftables.conf"
    monkeypatch.setattr(saved_ruleset, "SAVED_RULESETS", (str(path), str(tmp_path / "missing")))
    return path


@pytest.mark.parametrize(
    ("text", "kernel", "is_refused"),
    [
        (ROUTED, DEBIAN_12, True),
        (ROUTED, "6.16.3+deb13-amd64", False),
        (f"# {ROUTED}", DEBIAN_12, False),
        ("table ip pyswarm_guard {\n}\n", DEBIAN_12, False),
    ],
)
def test_an_older_kernel_refuses_the_table(saved: Path, text: str, kernel: str, is_refused: bool) -> None:
    saved.write_text(f"flush ruleset\n{text}")
    assert unloadable_ruleset(kernel) == (str(saved) if is_refused else "")


def test_included_files_are_read_once(saved: Path) -> None:
    saved.write_text(f'include "{saved.parent}/*"\n')
    assert unloadable_ruleset(DEBIAN_12) == ""
    included = saved.with_name("saved.nft")
    included.write_text(ROUTED)
    assert unloadable_ruleset(DEBIAN_12) == str(included)
