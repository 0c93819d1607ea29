"""Where backups are kept: the choice of a store, the relay that authorizes each of restic's requests, and the
swarm's own backup and images in S3 stores."""
