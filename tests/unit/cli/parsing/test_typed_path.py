"""How a suggested command spells a path of this machine."""

from pathlib import Path

import pytest

from pyswarm.cli.parsing.typed_command import typed_path


def test_only_a_path_below_the_working_directory_is_relative(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")

    assert typed_path(f"{tmp_path}/shop/conf/FILE") == "./conf/FILE"
    assert typed_path(f"{tmp_path}/shop-2/conf") == f"{tmp_path}/shop-2/conf"
