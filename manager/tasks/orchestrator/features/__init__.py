"""The planners for features that go beyond keeping a service's replicas running, such as sidecars and
``depends_on``. ``order.py`` lists them in the order in which they get their turn.

They use the slot planners of the directory above, which know nothing of them.
"""
