"""Versions of secrets and configs: what users see of them, and how services get new ones.

``common.docker.secret_versions`` says how versions are named. A service *follows* a secret or config if it gets
each new version.

- ``following`` reads and changes the versions in a service's spec.
- ``present`` shows the stored versions as users see them.
- ``leaving`` records the versions that a service has rolled back from.
- ``deployed`` tells whether a stack's file has changed since its last deployment.

In the package ``manager.tasks.orchestrator``, ``follower`` gives services new versions, and ``version_retention``
decides which old versions are removed.
"""
