"""Safeguards of synchronous standbys, which the model check has to miss."""

from safeguard import Edit, Mutant, safeguard

MODEL = "synchronous/test_model.py"


def _rule(name: str, rule: str, where: str, old: str, new: str) -> Mutant:
    return safeguard(f"sync-{name}", rule, where, old, new, MODEL)


MUTANTS: tuple[Mutant, ...] = (
    _rule("loser-granted", "only the primary may resume writes", "fence", "node_id != roles.primary_id", "False"),
    _rule(
        "grant-unrecorded",
        "a grant ends that the standby is current",
        "fence",
        "return _outdated(state), FenceVerdict.GRANTED",
        "return state, FenceVerdict.GRANTED",
    ),
    _rule(
        "late-report", "a report counts only for its counter", "_fresh", " or report.counter != state.counter", ""
    ),
    _rule(
        "connect-unrecorded",
        "a host connects only once the standby is recorded as not current",
        "fence",
        "            return state, FenceVerdict.RETRY\n    elif",
        "            return state, FenceVerdict.RETRY\n        return state, FenceVerdict.GRANTED\n    elif",
    ),
    _rule(
        "rebooted-standby",
        "a standby whose disk was attached again is not promoted",
        "_is_intact",
        "copy.disk is DrbdDisk.UP_TO_DATE",
        "copy.disk in (DrbdDisk.UP_TO_DATE, DrbdDisk.CONSISTENT)",
    ),
    _rule(
        "standby-not-apart",
        "the standby has disconnected before it wins",
        "_can_promote",
        " or standby.connection is not DrbdConnection.STANDALONE",
        "",
    ),
    _rule(
        "outdated-wins",
        "a standby wins only while it is current",
        "_can_promote",
        " and state.is_current",
        "",
    ),
    Mutant(
        "sync-part-of-group",
        "a group fails over only if all its volumes can",
        (
            Edit("_should_fail_over", "not all(", "not any("),
            Edit("_hand_over", "all(map(_can_promote", "any(map(_can_promote"),
        ),
        (MODEL,),
    ),
    _rule(
        "rebooted-primary",
        "a paired primary is promoted only after both disks were compared",
        "_has_every_write",
        " and is_compared",
        "",
    ),
    _rule(
        "peer-without-disk",
        "a connection to a peer without a disk proves nothing",
        "_has_every_write",
        "        DrbdDisk.DISKLESS,\n",
        "",
    ),
    _rule(
        "last-copy-given-up",
        "the standby is given up only while the primary has every write",
        "_separated",
        "if is_separating and has_all and primary.connection is DrbdConnection.STANDALONE:",
        "if is_separating:",
    ),
    _rule(
        "stays-paired",
        "a primary whose standby is lost can be rebooted",
        "_separated",
        "is_left = has_all and",
        "is_left = False and",
    ),
    _rule(
        "restart-fails-over",
        "a standby that is connected starts no failover",
        "_should_fail_over",
        " and not is_connected",
        "",
    ),
    _rule(
        "resumed-with-disk",
        "a former primary resumes I/O only without its disk",
        "_take_down",
        "copy.role is Role.PRIMARY and copy.disk is not DrbdDisk.DISKLESS",
        "False",
    ),
    _rule(
        "earlier-roles",
        "a host never returns to earlier roles",
        "next_step",
        " or roles.generation < copy.roles.generation",
        "",
    ),
    _rule("restored-grants", "a restored swarm grants nothing", "fence", " or state.is_restored", ""),
    _rule(
        "restored-alone",
        "a restored swarm hears both hosts",
        "_confirmed",
        "needs_standby and standby is None",
        "False",
    ),
    _rule(
        "restored-forgets",
        "a restored swarm takes the latest roles that a host has saved",
        "rediscovered",
        "report.copy.roles.generation <= known.roles.generation",
        "True",
    ),
    _rule(
        "old-data-kept",
        "a standby of other data starts again",
        "_as_standby",
        "max(roles.full_sync_generation, 1)",
        "1",
    ),
)
