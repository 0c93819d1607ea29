"""Safeguards of the timeline: who sees what, and its bounds."""

from safeguard import Mutant, safeguard

_TOLD, _STORED = "monitoring/test_timeline.py", "state/test_stored_timeline.py"
_USERS = f"{_TOLD}::test_users_see_their_own_stacks_and_only_admins_see_who_has_acted"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "timeline-of-other-stacks",
        "a limited user sees only the lines of the user's stacks",
        "is_visible",
        "bool(entry.stacks) and set(entry.stacks).issubset(user.stacks)",
        "True",
        _USERS,
    ),
    safeguard(
        "timeline-names-other-stacks",
        "a lost host does not tell a limited user which services other stacks have",
        "is_about",
        " if not limit or pair[1] in limit",
        "",
        _USERS,
    ),
    safeguard(
        "timeline-shows-users",
        "only admins see who has acted",
        "lines_of",
        'user is None or user.role == "admin"',
        "True",
        _USERS,
    ),
    safeguard(
        "timeline-busy-service",
        "a busy service does not push the entries of other services out of the timeline",
        "Timeline._next_to_drop",
        "count > FAIR_SHARE",
        "False",
        _STORED,
    ),
)
