"""Prepares listings of Docker Engine's firewall rules for a comparison."""

import re

_FINAL_RETURN = re.compile(r"^-A DOCKER-USER -j RETURN\n(?!-A DOCKER-USER )", re.MULTILINE)


def without_final_return(rules: str) -> str:
    """Returns the output of ``iptables -S`` or ``iptables-save`` without a RETURN at the end of DOCKER-USER.

    Older engines add that rule. It has no effect, and is not always restored after a flush.
    """
    return _FINAL_RETURN.sub("", rules)
