"""The setting that declares a volume to be a cache."""

from pathlib import Path

import msgspec
import pytest

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.known_labels import label_warnings
from pyswarm.common.types.volume import Volume, VolumeSettings
from pyswarm.common.volumes.settings import with_options
from pyswarm.manager.consensus.state import entry
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.resources.volume_records.settings import check_settings

CACHE = Volume(id="v", settings=VolumeSettings(is_cache=True))


def test_the_encoding_has_not_changed() -> None:
    golden = Path(__file__).parents[4] / "golden" / "state" / "cache_volume_v5.hex"
    assert entry.decode_object("volume", msgspec.Raw(bytes.fromhex(golden.read_text()))) == CACHE


def test_it_is_true_or_false() -> None:
    assert with_options(VolumeSettings(), {"cache": "True"}) == CACHE.settings
    assert with_options(CACHE.settings, {"cache": "false"}) == VolumeSettings()
    assert label_warnings(["pyswarm.cache"], "volume") == []
    with pytest.raises(InvalidArgument, match="true or false"):
        with_options(VolumeSettings(), {"cache": "perhaps"})


@pytest.mark.parametrize(("name", "text"), [("standby", "1"), ("backup-every", "1h")])
def test_a_cache_has_no_copies(name: str, text: str) -> None:
    settings = with_options(CACHE.settings, {"size": "1G", name: text})
    with pytest.raises(InvalidArgument, match=f"set {name} 0, or cache false"):
        check_settings(LiveView(), "data", settings, VolumeSettings())
