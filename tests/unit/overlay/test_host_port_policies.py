"""The XFRM policies of restricted ports in mode ``host`` never hold up the table of allowlists."""

from unittest.mock import Mock

import pytest

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.mesh import host_ports


def test_the_table_is_written_although_the_policies_cannot_be_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host_ports, "port_policies", Mock(side_effect=OverlayError("cannot read the policies")))
    write_table = Mock()
    with pytest.raises(OverlayError), host_ports.HostPortPolicies().around_table(()):
        write_table()
    write_table.assert_called_once()
