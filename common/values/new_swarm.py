"""The schedules of a new swarm, whichever command or client creates it. The gateway applies them, and the client's
help shows them. An upgrade, a restore and ``--force-new-cluster`` keep the swarm's own schedules.
"""

#: The interval between backups of the volumes that have no setting of their own.
BACKUP_EVERY_S = 3600
#: The interval between checks of the services' tags for newer images.
IMAGE_CHECK_EVERY_S = 86_400
