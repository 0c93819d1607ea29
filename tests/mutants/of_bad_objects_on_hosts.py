"""Safeguards that keep a host's names through a restart, and one bad object from harming the others on a host."""

from safeguard import Mutant, safeguard

_SAVED = "component/overlay/test_saved_names.py"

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
)
