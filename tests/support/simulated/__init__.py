"""A swarm in virtual time: the real client, gateway and leader, and simulated hosts that keep data.

``world.py`` makes one, ``model.py`` judges what happens to its data, ``admin.py`` has the commands that may change
which data a task gets, and ``walk.py`` takes the ``steps`` that ``draws.py`` chooses.
"""
