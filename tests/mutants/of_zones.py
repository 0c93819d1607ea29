"""Safeguards of DNS records and of wildcards."""

from safeguard import Mutant, safeguard

_LOOP = "component/manager/resources/zones/test_zone_loop.py"
_WILDCARDS = "integration/test_proxy_wildcards.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "name-loses-its-last-address",
        "a name in use keeps its last address",
        "plan_changes",
        "wanted.addrs or present - foreign",
        "wanted.addrs",
        f"{_LOOP}::test_the_last_address_stays_until_another_host_is_healthy",
    ),
    safeguard(
        "foreign-name-is-taken",
        "a name that points elsewhere is left alone",
        "plan_changes",
        "if not foreign or present & owned:",
        "if True:",
        f"{_LOOP}::test_a_name_that_points_elsewhere_is_left_until_it_is_free",
    ),
    safeguard(
        "address-published-before-it-is-stored",
        "an address is stored before it is published",
        "before_changes",
        "_merged(zone.addrs, plan.addrs, adopted)",
        "zone.addrs",
        f"{_LOOP}::test_an_address_is_removed_after_its_node_although_its_write_seemed_to_fail",
    ),
    safeguard(
        "wildcard-hides-an-rsa-certificate",
        "an exact name shows its own certificate, whatever its key",
        "_has_rsa_key",
        "return _RSA_KEY in base64.b64decode(leaf)",
        "return False",
        f"{_WILDCARDS}::test_an_exact_name_shows_its_own_certificate",
    ),
)
