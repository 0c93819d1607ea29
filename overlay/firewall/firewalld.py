"""Makes firewalld accept all traffic that arrives on a device. firewalld's table is changed only through
``firewall-cmd``. Blocking.
"""

from contextlib import suppress

from pyswarm.common.system.programs import find_program, run_blocking
from pyswarm.common.text import one_line
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.nft import Nft

_TIMEOUT_S = 20.0
_MAX_ERROR_CHARS = 200
#: The chains in which firewalld chooses a device's zone. The name differs between releases.
_DISPATCH_CHAINS = ("filter_INPUT_ZONES", "filter_INPUT_POLICIES")


def trust_device(device: str) -> None:
    """Puts a network device into firewalld's zone ``trusted``, unless firewalld's rules already assign the device
    to a zone. Only firewalld's runtime configuration is changed, not its permanent one. Raises OverlayError.

    Does nothing unless ``firewall-cmd`` is installed and firewalld runs with its nftables backend. With the
    iptables backend, pyswarm inserts accept rules into the iptables chains, as for any other firewall.
    """
    program = find_program("firewall-cmd")
    if program is None or not (rules := _dispatch_rules()) or f'"{device}"' in rules:
        return
    try:
        done = run_blocking(program, "--zone=trusted", f"--add-interface={device}", timeout_s=_TIMEOUT_S)
    except OSError as exc:
        raise OverlayError(f"cannot put {device} into firewalld's zone trusted: {exc}") from exc
    if done.returncode:
        reason = one_line(done.stderr, _MAX_ERROR_CHARS)
        raise OverlayError(f"cannot put {device} into firewalld's zone trusted: {reason}")


def _dispatch_rules() -> str:
    """Returns the text of the nftables rules by which firewalld assigns devices to zones, or an empty string if
    firewalld does not run with its nftables backend. Asking ``firewall-cmd`` would take half a second.
    """
    rules = ""
    with Nft() as nft:
        for chain in _DISPATCH_CHAINS:
            with suppress(OverlayError):
                rules += nft.run(f"list chain inet firewalld {chain}")
    return rules
