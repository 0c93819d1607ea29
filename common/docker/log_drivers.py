"""The kinds of Docker's log drivers. Pure."""

#: The log drivers that connect to no collector. The empty name stands for the engine's default driver.
LOCAL_LOG_DRIVERS = frozenset({"", "none", "json-file", "local", "journald"})
