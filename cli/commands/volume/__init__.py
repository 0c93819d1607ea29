"""The commands of ``pyswarm volume``, which manage the volumes of all nodes."""
