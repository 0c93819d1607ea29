"""Safeguards of a node that changes its role, and of one that is restored from a backup."""

from safeguard import BACKUP, ROLES, Mutant, safeguard

_ADOPT = "        self._current.adopt(replace(self._current.present or membership, role=role))\n"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "stopped-before-saved",
        "nothing is stopped for a role that cannot be stored",
        "RoleFollower._change",
        f"{_ADOPT}        await self._current.halt()\n",
        f"        await self._current.halt()\n{_ADOPT}",
        f"{ROLES}::test_a_node_keeps_running_in_its_old_role_until_the_new_one_can_be_saved",
    ),
    safeguard(
        "settled-with-nothing-running",
        "a start with the new role that failed is tried again",
        "RoleFollower._try_to_take_role",
        "                if not self._current.runs:\n",
        "                if not self._current.runs and membership.role != role:\n",
        f"{ROLES}::test_a_failed_start_in_the_new_role_is_repeated_until_it_succeeds",
    ),
    safeguard(
        "old-manager-data-taken-up",
        "no vote is given from a log that went on without its manager",
        "RoleFollower._change",
        '        if role == "manager":\n            self._current.remove_manager_data()\n',
        "",
        f"{ROLES}::test_a_node_changes_its_role_in_the_right_order",
    ),
    safeguard(
        "worker-keeps-manager-data",
        "a demoted node keeps no secrets of the swarm, even after a crash",
        "NodeService.start",
        "self._current.remove_manager_data()",
        "pass",
        f"{ROLES}::test_the_next_start_removes_what_a_crash_during_a_demotion_left",
    ),
    safeguard(
        "restored-in-an-old-term",
        "a restored swarm's leader is later than every one that there was after the backup",
        "write_manager",
        "head.term + _LATER_TERMS",
        "head.term",
        BACKUP,
    ),
    safeguard(
        "restored-without-its-data",
        "a host that is recreated under its old name is not given tasks whose data is gone",
        "node_of_name",
        "return node if node_volumes <= set(volumes) else None",
        "return node",
        BACKUP,
    ),
    safeguard(
        "somebody-s-folder-removed",
        "a manager's folder that somebody put into place outlives a rescue that fails",
        "put_aside",
        "        aside.rename(folder)\n        raise\n",
        "        raise\n",
        BACKUP,
    ),
    safeguard(
        "clone-takes-the-session",
        "the daemon whose session still answers keeps its node",
        "Dispatcher._register",
        "            await self.conflicts.require_vacant(node_id, given)\n",
        "",
        "component/manager/tasks/dispatcher/test_conflicts.py",
    ),
    safeguard(
        "old-agent-gets-a-session",
        "no agent that is older than the previous release gets a session",
        "Dispatcher._register",
        "        previous_release.require_supported_node(given)\n",
        "",
        "component/manager/tasks/dispatcher/test_sessions.py"
        "::test_only_an_agent_older_than_the_previous_release_is_refused",
    ),
)
