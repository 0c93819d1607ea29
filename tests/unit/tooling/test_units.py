"""The settings that the systemd units must have."""

from pathlib import Path

DEPLOY = Path(__file__).parents[3] / "deploy"
#: These units only change the firewall or stop containers.
WITHOUT_SECRETS = {"pyswarm-isolation.service", "pyswarm-ruleset.service", "pyswarm-shutdown.service"}


def test_no_unit_that_holds_secrets_may_swap() -> None:
    may_swap = {
        unit.name
        for unit in DEPLOY.glob("*.service")
        if "MemorySwapMax=0" not in unit.read_text().partition("[Service]")[2].partition("\n[")[0].splitlines()
    }
    assert may_swap == WITHOUT_SECRETS
