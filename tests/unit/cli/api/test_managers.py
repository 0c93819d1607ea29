"""The addresses that a context derives for the managers of its swarm."""

from typing import Any

import pytest

from pyswarm.cli.api.endpoint import KnownManager
from pyswarm.cli.api.remote.address import parse_address
from pyswarm.cli.api.remote.managers import managers_of
from pyswarm.common.docker.labels import SSH_LABEL


def node(number: int, label: str = "", public: str = "") -> Any:
    return {
        "ID": f"id{number}",
        "Spec": {"Labels": {SSH_LABEL: label} if label else None},
        "Description": {"Hostname": f"h{number}", **({"PublicAddrs": [public]} if public else {})},
        "Status": {"Addr": f"10.0.0.{number}"},
    }


FIRST = node(1, "root@one", "192.0.2.1")


@pytest.mark.parametrize(
    ("url", "resolved", "second", "expected"),
    [
        ("ssh://root@one/s", "", node(2, "ann@two:2222", "192.0.2.2"), ["ssh://ann@two:2222/s"]),
        ("ssh://root@one/s", "ssh://root@192.0.2.1:23", node(2, "", "192.0.2.2"), ["ssh://root@192.0.2.2:23/s"]),
        ("ssh://bob@192.0.2.1", "", node(2, "root@two", "192.0.2.2"), ["ssh://root@two", "ssh://bob@192.0.2.2"]),
        ("ssh://bob@10.0.0.1", "", node(2, "", "192.0.2.2"), ["ssh://bob@10.0.0.2"]),
        ("ssh://swarm.example.org", "", node(2), ["ssh://10.0.0.2"]),
        (
            "tcp://h1:2376",
            "",
            node(2, "root@two", "2001:db8::2"),
            ["tcp://h2:2376", "tcp://[2001:db8::2]:2376", "tcp://10.0.0.2:2376"],
        ),
        ("ssh://root@one", "", node(2, "-oProxyCommand=true"), []),
    ],
)
def test_a_manager_is_addressed_as_it_was_added_or_like_the_one_that_answers(
    url: str, resolved: str, second: Any, expected: list[str]
) -> None:
    own = KnownManager(url, "id1")
    found = managers_of([second, FIRST], own, parse_address(resolved or url), own)
    assert found == (KnownManager(url, "id1", "h1"), *(KnownManager(each, "id2", "h2") for each in expected))


def test_a_manager_that_was_demoted_leaves_the_addresses_of_the_others_as_they_are() -> None:
    own, second = KnownManager("ssh://10.0.0.1", "id1", "h1"), KnownManager("ssh://10.0.0.2", "id2", "h2")
    assert managers_of([node(2, "", "192.0.2.2")], own, parse_address(own.url), own, [own, second]) == (second,)
