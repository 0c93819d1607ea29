"""Safeguards of the path from the proxy to a task."""

from safeguard import Mutant, safeguard

_PATH = (
    "integration/test_overlay_proxy_path.py"
    "::test_only_the_proxy_reaches_a_task_and_nothing_of_an_encrypted_one_shows"
)

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "any-user-takes-the-proxy-s-route",
        "only the proxy's user connects to tasks through the mesh",
        "_fixed_chains",
        " meta skuid {PROXY_UID}",
        "",
        _PATH,
    ),
    safeguard(
        "request-takes-the-default-route",
        "a packet of the proxy without a route to its task does not leave the host",
        "PROXY_RULES",
        'action="unreachable"',
        'action="nop"',
        _PATH,
    ),
    safeguard(
        "proxy-rules-end-with-the-last-domain",
        "a connection to an encrypted task stays confined after the last domain is removed",
        "_mesh_without_guard",
        "if has_proxy or names.ENCRYPTED_DEVICE in transports:",
        "if has_proxy:",
        "test_mesh_proxy.py::test_the_rules_outlast_the_last_domain_only_with_encryption",
    ),
    safeguard(
        "old-task-gets-the-new-port",
        "a task keeps its HTTP port until an update replaces it",
        "plan_domain_port",
        "is_clean(version, task, nodes.get(task.node_id))",
        "True",
        "unit/manager/tasks/orchestrator/test_domain_port.py::test_a_task_of_the_old_image_keeps_its_port",
    ),
)
