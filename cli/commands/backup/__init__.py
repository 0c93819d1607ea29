"""The commands of ``pyswarm backup``, which manage the backups of volumes and the places where they are kept."""
