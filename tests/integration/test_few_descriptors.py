"""The clients of the kernel keep no descriptor after a failure, and use none that they have closed."""

import os
from collections.abc import Callable
from contextlib import ExitStack

import pytest
from support.descriptors import only_free_descriptors, open_descriptors

from pyswarm.common.system import linux_calls
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.nft import Nft
from pyswarm.overlay.linux.sandboxes import Sandboxes

pytestmark = [pytest.mark.integration_netns, pytest.mark.usefixtures("machine")]


@pytest.mark.parametrize(("client", "free"), [(Nft, 0), (Nft, 1), (Sandboxes, 0), (Sandboxes, 1), (Sandboxes, 2)])
def test_a_client_that_lacks_a_descriptor_leaves_none_open(client: Callable[[], object], free: int) -> None:
    Nft().close()  # loads the library
    before = open_descriptors()
    with only_free_descriptors(free), pytest.raises(OverlayError, match="Too many open files"):
        client()
    assert open_descriptors() <= before


def test_stopping_a_listener_whose_thread_has_ended_writes_to_no_other_file() -> None:
    sandboxes = Sandboxes()
    sandboxes.free()
    with ExitStack() as opened:
        others = [opened.enter_context(open(linux_calls.memfd_create("other"), "rb")) for _ in range(3)]
        sandboxes.close()
        assert [os.fstat(other.fileno()).st_size for other in others] == [0, 0, 0]
