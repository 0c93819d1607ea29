"""The terminal and the files of a task's container, for commands such as ``service exec`` and ``service cp``."""
