"""Listings of the firewall's rules are reused only while the kernel's rules are the same."""

import os
from collections.abc import Iterator
from typing import Any

import pytest
from support.env import require_binary, require_root
from support.overlay_net import Space, run

from pyswarm.overlay.antispoof import plan
from pyswarm.overlay.antispoof import reconcile as antispoof
from pyswarm.overlay.firewall import iptables
from pyswarm.overlay.linux import table_reconciler
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.linux.rule_listings import RuleListings

pytestmark = pytest.mark.integration_netns
RULE = "-A FORWARD -i br1 -j DROP"


class Host:
    """A network namespace whose listings are reused, with a count of the programs that have listed its rules."""

    def __init__(self, space: Space, monkeypatch: pytest.MonkeyPatch) -> None:
        self.space = space
        self.now_s = 0.0
        self.listings = RuleListings(lambda: self.now_s)
        self.runs = 0
        real = iptables._run

        def counted(program: str, *arguments: str) -> Any:
            self.runs += 1
            return real(program, *arguments)

        monkeypatch.setattr(iptables, "_run", counted)
        for module in (iptables, table_reconciler, antispoof):
            monkeypatch.setattr(module, "HOST_LISTINGS", self.listings)

    def rules(self, program: str = "iptables-nft") -> str:
        """Lists the rules, as a comparison does every 30 seconds."""
        self.now_s += 30
        return iptables.saved_rules(program)

    def remember_rules(self, program: str = "iptables-nft") -> None:
        """Lists the rules until their listing is reused, and counts the programs from then on."""
        assert self.rules(program) == self.rules(program)
        self.runs = 0

    def add_rule(self, program: str = "iptables-nft") -> None:
        self.space.sh(program, *RULE.split())


@pytest.fixture
def host(monkeypatch: pytest.MonkeyPatch) -> Iterator[Host]:
    require_root()
    require_binary("ip", "nsenter", "iptables-nft", "iptables-legacy")
    space = Space(f"pswlst{os.getpid()}")
    try:
        with entered(f"/run/netns/{space.name}"):
            made = Host(space, monkeypatch)
            made.listings.begin()
            yield made
    finally:
        run("ip", "netns", "del", space.name)


def test_the_rules_are_listed_again_only_after_a_change(host: Host) -> None:
    host.remember_rules()
    host.rules()
    assert not host.runs
    host.add_rule()
    assert RULE in host.rules()


def test_a_listing_outlasts_the_daemons_own_transaction_but_no_further_one(host: Host) -> None:
    host.remember_rules()
    with host.listings.kept_through_transaction():
        host.space.sh("nft", "add table ip first")
    host.rules()
    assert not host.runs
    with host.listings.kept_through_transaction():
        host.space.sh("nft", "add table ip second")
        host.add_rule()
    assert RULE in host.rules()


def test_a_change_before_the_daemons_own_transaction_is_seen(host: Host) -> None:
    host.remember_rules()
    host.add_rule()
    with host.listings.kept_through_transaction():
        host.space.sh("nft", "add table ip first")
    assert RULE in host.rules()


def test_a_change_of_a_legacy_table_is_seen(host: Host) -> None:
    host.remember_rules("iptables-legacy")
    host.add_rule("iptables-legacy")
    assert RULE in host.rules("iptables-legacy")


def test_another_namespace_gets_no_listing_of_the_host(host: Host) -> None:
    host.add_rule()
    host.remember_rules()
    other = Space(f"pswlso{os.getpid()}")
    try:
        with entered(f"/run/netns/{other.name}"):
            assert RULE not in host.rules()
    finally:
        run("ip", "netns", "del", other.name)


def test_a_listing_right_after_a_change_is_not_reused(host: Host) -> None:
    host.add_rule()
    host.rules()
    host.rules()
    assert host.runs == 2


def test_renewals_of_the_lease_keep_the_listings_and_hide_no_damage(host: Host) -> None:
    reconciler = antispoof.PortReconciler(tuple, lambda _ports: None)
    try:
        reconciler.run(None, compare=True)
        host.remember_rules()
        assert not reconciler.run(None, compare=True)
        reconciler.renew_lease()
        host.rules()
        assert not host.runs
        host.space.sh("nft", f"flush table {plan.FAMILY} {plan.TABLE}")
        reconciler.renew_lease()
        assert reconciler.run(None, compare=True)
    finally:
        reconciler.close(remove=True)
