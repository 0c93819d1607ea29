"""All that a swarm needs while some of its hosts still run the previous release, 0.9. Pure.

A swarm has hosts of at most two releases: this release and the previous release. A host of an older release is
refused, and has to be upgraded to the previous release first.
"""

from typing import Final

#: The previous release, and the commit from which it is installed.
VERSION: Final = "0.9"
COMMIT: Final = "5542d402"
#: The format of the previous release. Every host reads this format, so it may always be stored and sent.
FORMAT: Final = 9
