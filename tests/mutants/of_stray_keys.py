"""Safeguards of the removal of stray keys, which must never make a backup unreadable."""

from safeguard import Mutant, safeguard

_KEYS = "unit/common/test_stray_keys.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "key-of-snapshots-removed",
        "a repository with snapshots keeps all its keys",
        "_remove_other_keys",
        ' and not store.sizes(f"{root}/snapshots")',
        "",
        f"{_KEYS}::test_no_request_removes_the_key_of_a_snapshot",
    ),
    safeguard(
        "last-key-removed",
        "a repository with a config keeps a key",
        "_remove_other_keys",
        "kept in keys and ",
        "",
        f"{_KEYS}::test_no_request_removes_the_last_key",
    ),
)
