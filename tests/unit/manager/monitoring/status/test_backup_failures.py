"""The remedy of a failed backup or copy follows from its error, also if an earlier release has written it."""

import pytest

from pyswarm.common import older_texts
from pyswarm.manager.monitoring.status.backup_failures import failure_remedy


@pytest.mark.parametrize(
    ("error", "advice"),
    [
        ("h1: the backup store on h2 (/backups) is full: free space there, remove backups", "Free some space"),
        ("h1: there is no room for the backup: 1GiB is free, of which 2GiB must stay free", "Free some space"),
        ("h1: rsync: write failed: No space left on device (28)", "Free some space"),
        ("cannot reach the backup store on h2: the node is down", "can be reached"),
        ("h2: the node does not answer", "can be reached"),
        ("restic: config or key 9506e923 is damaged: ciphertext verification failed", "damaged or missing"),
        ("h1: a file of the backups is missing: config", "damaged or missing"),
        ("h2: a container writes to volume data, and no pause is allowed", "may be paused"),
        ("cannot use the backup store on h2 (/backups): Read-only file system", "Correct what the error names"),
    ],
)
def test_the_remedy_names_only_the_cause_of_the_error(error: str, advice: str) -> None:
    remedy = failure_remedy(older_texts.error_causes(error))
    assert advice in remedy
    assert ("space" in remedy) == ("space" in advice)
