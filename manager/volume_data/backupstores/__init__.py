"""Where backups are kept: the choice of a store, and the relay that authorizes each of restic's requests."""

from pyswarm.manager.volume_data.backupstores.choice import choose_repository, require_store
from pyswarm.manager.volume_data.backupstores.grants import ensure_recovery_key, grant

__all__ = ["choose_repository", "ensure_recovery_key", "grant", "require_store"]
