"""Cluster membership: how nodes join, how managers reach one another, and recovery from quorum loss.

- A host with a join token gets a node and a certificate from the leader (``joining``).
- A manager becomes a Raft member only if the store gives it that role, its release of pyswarm can read the Raft
  log, and the leader can reach it (``own``, ``servicer``, ``formats``).
- A member that has lost its Raft data has to be demoted before it can join again (``servicer``).
- A demotion is stored first, and the Raft member is removed afterwards (``group``).
- After a loss of quorum, ``--force-new-cluster`` makes one manager the only member (``rescue``). The former
  members' streams are refused (``peers``).
"""
