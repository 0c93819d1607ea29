"""Where backups are kept: the choice of a backup store (an S3 bucket or a node's disk), and the relay that
authorizes each of restic's requests.
"""

from pyswarm.manager.volume_data.backupstores.choice import choose_repository, require_store
from pyswarm.manager.volume_data.backupstores.grants import grant

__all__ = ["choose_repository", "grant", "require_store"]
