"""When the client collects garbage: hardly ever in a quick command, and as usual in one that serves for days."""

import gc

#: How many objects are created before Python collects garbage.
_POSTPONED_OBJECTS, _USUAL_OBJECTS = 100_000, 700


def postpone_garbage_collection() -> None:
    """Saves a quick command the time of collections, which find next to nothing among imported modules."""
    gc.set_threshold(_POSTPONED_OBJECTS)


def resume_garbage_collection() -> None:
    """Keeps a command that opens ever new connections from growing. Each connection leaves a few objects with
    large buffers, which only a collection frees.
    """
    # Python collects old objects only after their number has grown by a quarter, so the modules must not count.
    gc.freeze()
    gc.collect()
    gc.set_threshold(_USUAL_OBJECTS)
