"""What managers and hosts both need to know of WireGuard. Pure."""

import re
from typing import Final

#: The size of the outer IPv6, UDP and WireGuard headers. It is also reserved over IPv4, so that all hosts have the
#: same MTU.
WIREGUARD_OVERHEAD_BYTES: Final = 80
#: 32 bytes in base64. The last character has two unused bits, which must be zero: a key has one spelling.
PUBLIC_KEY: Final = re.compile(r"[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=")
