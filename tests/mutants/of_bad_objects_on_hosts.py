"""Safeguards that keep a host's names through a restart, and one bad object from harming the others on a host."""

from safeguard import Mutant, safeguard

_SAVED = "component/overlay/test_saved_names.py"
_PLANS = "component/overlay/test_bad_objects.py"
_ASSIGNMENTS = "component/agent/tasks/test_bad_assignments.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "saved-names-of-another-swarm",
        "saved names serve no other swarm, node or boot",
        "SavedNames.read",
        "content.owner == self._owner()",
        "True",
        _SAVED,
    ),
    safeguard(
        "outdated-saved-names-stay",
        "saved names that cannot be updated are deleted",
        "SavedNames._save",
        "self._delete()",
        "pass",
        _SAVED,
    ),
    safeguard(
        "saved-names-override-newer-names",
        "saved names never replace a state from etcd",
        "Resolver.use_saved",
        "self._state is None",
        "True",
        "component/overlay/test_dns.py::test_a_saved_state_answers_at_once_until_a_newer_state_comes",
    ),
    safeguard(
        "kept-port-lacks-its-first-allowlist",
        "a port whose first allowlist cannot be planned is closed",
        "_kept_entry",
        "wanted.ports_allow and not former.ports_allow",
        "False",
        _PLANS,
    ),
    safeguard(
        "kept-port-of-another-service",
        "a bad service keeps no port that another service has by now",
        "_kept_entry",
        "for service in services for port in service.ports",
        "for service in services for port in ()",
        _PLANS,
    ),
    safeguard(
        "kept-domain-lacks-its-first-password",
        "a domain whose first protection cannot be planned is closed",
        "kept_options",
        "CLOSED if has_gained else former",
        "former",
        _PLANS,
    ),
    safeguard(
        "bad-path-goes-to-another-service",
        "the protected path of a bad service is not left to another service",
        "must_stay",
        "not options.is_protected",
        "True",
        _PLANS,
    ),
    safeguard(
        "bad-host-port-loses-its-allowlist",
        "a port in mode host never loses its allowlist",
        "_allowlist_substitutes",
        "StateShare(restricted=closed)",
        "StateShare()",
        _PLANS,
    ),
    safeguard(
        "bad-network-loses-its-protection",
        "a network on which encryption or isolation depends is not left out",
        "_protects",
        "bool(network.internal or network.transport or network.isolation)",
        "False",
        _PLANS,
    ),
    safeguard(
        "ended-tasks-of-a-bad-service-stay",
        "a bad service keeps no task that has ended",
        "_service_substitutes",
        "_surviving(former.endpoints, share.endpoints)",
        "former.endpoints",
        _PLANS,
    ),
    safeguard(
        "general-bug-closes-all-ports",
        "a bug that every service meets is blamed on no service",
        "_Search.run",
        "{_SAMPLE: self._splitter.sample(self._whole)}",
        "{}",
        _PLANS,
    ),
    safeguard(
        "bad-task-counts-as-an-orphan",
        "the container of a task that cannot be resumed stays",
        "Worker._clean_up",
        "container.task_id in self._unmanaged",
        "False",
        _ASSIGNMENTS,
    ),
    safeguard(
        "bad-status-blocks-the-journal",
        "a status that cannot be stored holds up no other task",
        "TaskJournal.save",
        "isinstance(change, PutTask)",
        "False",
        _ASSIGNMENTS,
    ),
    safeguard(
        "refused-call-runs-later",
        "a call for which no thread could be started never runs",
        "ThreadPool.submit",
        "accepted.cancel()",
        "accepted.set_result(None)",
        "unit/common/test_supervision.py::test_a_call_for_which_no_thread_could_be_started_never_runs",
    ),
)
