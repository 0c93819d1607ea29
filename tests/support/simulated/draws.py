"""The kinds of walks: how often each kind draws a step, and which sequences of steps it has."""

import random
from collections.abc import Mapping, Sequence

#: How often each step is drawn.
WEIGHTS = {
    "up": 5,
    "down": 2,
    "down_with_volumes": 0.4,
    "update": 2,
    "scale": 1,
    "change_mounts": 1,
    "rename": 0.5,
    "protect": 1,
    "crash": 1,
    "drain": 1.5,
    "pause": 0.5,
    "activate": 1.5,
    "move": 2,
    "back_up": 1.5,
    "pass_time": 3,
    "restore": 1,
    "replace": 2,
    "fail_over": 2,
    "fail_over_node": 2,
    "recover": 2,
    "remove_volume": 1,
    "follow_advice": 3,
    "lose_host": 2,
    "destroy_host": 1,
    "bring_back": 2,
    "remove_host": 1,
    "delete_on_host": 1,
    "elect": 0.5,
    "fail_during_next": 2,
    "back_up_swarm": 1,
    "restore_swarm": 1,
}
#: Sequences that single draws would hit too rarely. A walk has a few of them.
CHAINS = (
    # 'up' refuses to create a service whose data is on a paused host, so there it has to exist already.
    ("down", "scale_to_zero", "pause", "scale_to_one"),
    ("down", "delete_on_host", "up"),
    ("destroy_host", "remove_host", "follow_advice"),
    ("protect", "pass_round", "delete_original", "remove_volume"),
    ("pass_round", "lose_host", "fail_over", "bring_back"),
    ("back_up", "back_up", "replace", "destroy_host", "recover"),
    ("back_up", "back_up_swarm", "back_up", "restore_swarm", "destroy_host", "recover"),
    ("pass_round", "lose_host", "fail_over_node", "bring_back"),
    ("keep_one_backup", "pass_time", "pass_time", "destroy_host", "fail_over_node"),
)
#: Other walks are about outages. Their database writes to two volumes.
OUTAGE_WEIGHTS = {
    **{step: weight / 3 for step, weight in WEIGHTS.items()},
    **dict.fromkeys(("leave_stray", "adopt", "follow_plan", "fail_over_node", "pass_time", "lose_host"), 2),
    **dict.fromkeys(("pin", "unpin", "retire", "turn_backups_off"), 1),
}
OUTAGE_CHAINS = (
    ("pin", "pass_time", "lose_host", "unpin", "fail_over_node"),
    ("leave_stray", "leave_stray", "leave_stray", "destroy_host", "follow_plan"),
    ("leave_stray", "adopt", "pass_time", "destroy_host", "fail_over_node"),
    ("pass_time", "retire", "retire", "destroy_host", "fail_over_node"),
    ("back_up", "lose_host", "update", "fail_over_node", "bring_back"),
    ("turn_backups_off", "pass_time", "lose_host", "follow_plan", "bring_back"),
    ("protect", "pass_time", "lose_host", "change_mounts", "follow_plan"),
    ("pass_time", "back_up", "destroy_host", "recover"),
)
#: Yet others undo deployments.
ROLLBACK_WEIGHTS = {
    **{step: weight / 4 for step, weight in WEIGHTS.items()},
    **dict.fromkeys(("update", "change_mounts", "rename", "roll_back", "roll_back_data", "pass_time"), 2),
}
ROLLBACK_CHAINS = (
    ("update", "pass_time", "roll_back_data", "up"),
    ("change_mounts", "pass_time", "roll_back", "pass_time", "roll_back"),
    ("rename", "pass_time", "roll_back", "up"),
    ("update", "down", "roll_back"),
    ("update", "move", "roll_back_data", "destroy_host", "recover"),
    ("update", "elect_soon", "roll_back_data"),
)
#: With paths. A former host keeps its copy, which the next ones have to get past.
PATH_CHAINS = (
    ("back_up", "lose_host", "fail_over_node", "bring_back") * 3,
    ("pass_time", "lose_host", "fail_over_node", "bring_back", "down", "up"),
    ("move", "move", "move", "down_with_volumes", "up"),
    ("move", "down", "remove_volume", "up"),
    *CHAINS[:3],
    *OUTAGE_CHAINS,
)
#: With paths behind links and on disks of their own, and hosts that answer late. Plans are compared with commands.
LAYOUT_WEIGHTS = {
    **{step: weight / 6 for step, weight in WEIGHTS.items() if step != "restore_swarm"},
    **dict.fromkeys(("plan_and_roll_back", "plan_and_fail_over", "ask_status_and_replace"), 2.5),
    **dict.fromkeys(("update", "pass_time", "lose_host", "bring_back", "move"), 1.5),
    **dict.fromkeys(("change_link", "accept_link", "answer_late", "answer_in_time"), 1),
}
LAYOUT_CHAINS = (
    ("update", "pass_time", "plan_and_roll_back", "ask_status_and_replace"),
    ("update", "change_link", "plan_and_roll_back", "ask_status_and_replace", "accept_link", "plan_and_roll_back"),
    (
        "back_up",
        "lose_host",
        "answer_late",
        "answer_late",
        "plan_and_fail_over",
        "answer_in_time",
        "plan_and_fail_over",
    ),
    ("back_up", "lose_host", "plan_and_fail_over", "bring_back") * 3,
    ("update", "answer_late", "plan_and_roll_back", "answer_in_time", "lose_host", "plan_and_roll_back"),
    ("move", "move", "move", "back_up", "ask_status_and_replace"),
)
#: With hosts that come back after a failover, and whose unsent data returns.
UNSENT_WEIGHTS = {
    **{step: weight / 6 for step, weight in WEIGHTS.items() if step != "restore_swarm"},
    **dict.fromkeys(("restore_unsent", "bring_back", "pass_time", "move"), 2),
}
UNSENT_CHAINS = (
    ("pass_time", "lose_host", "fail_over_node", "bring_back", "restore_unsent") * 2,
    ("pass_time", "lose_host", "fail_over_node", "bring_back") * 3 + ("restore_unsent",),
    ("pass_time", "lose_host", "fail_over_node", "bring_back", "move", "move", "restore_unsent"),
    ("pass_time", "lose_host", "fail_over_node", "bring_back", "elect_soon", "restore_unsent"),
)
_HOST_STEPS = ("lose_host", "destroy_host", "bring_back", "reinstall_host", "drain", "pause", "activate")
_PRUNES = ("prune", "prune_on_worker", "prune_on_engine")
#: With services and a stack outside Compose.
SERVICE_WEIGHTS = {
    **dict.fromkeys(("create_service", "remove_service", "deploy_stack", "remove_stack", "follow_advice"), 3),
    **dict.fromkeys(("restore_unused", "move_favorite", "fail_over_node", "back_up"), 2),
    **dict.fromkeys((*_HOST_STEPS, *_PRUNES, "remove_host", "remove_volume", "down_stack_with_volumes"), 1),
    "elect": 0.5,
}
_RESTORED = ("create_service", "remove_service", "restore_unused", "back_up")
SERVICE_CHAINS = (
    (*_RESTORED, "lose_host", "create_service", "reinstall_host", "fail_over_node"),
    ("deploy_stack", "move_favorite", "remove_stack", "down_stack_with_volumes", "deploy_stack"),
    ("create_service", "remove_service", "drain", "create_service", "follow_advice"),
    ("deploy_stack", "back_up", "remove_stack", "lose_host", "deploy_stack", "bring_back"),
    ("create_service", "back_up", "remove_service", "destroy_host", "reinstall_host", "create_service"),
    ("create_service", "remove_service", "prune_on_engine", "create_service", "follow_advice"),
    ("deploy_stack", "lose_host", "reinstall_host", "remove_stack", "deploy_stack"),
    (*_RESTORED, "pause", "create_service", "prune", "activate"),
)
#: With a service outside Compose whose data is in its image's volume.
UNNAMED_WEIGHTS = {
    **dict.fromkeys(("update_queue", "crash_queue", "favor_queue"), 4),
    **dict.fromkeys(("lose_host", "bring_back", "drain", "pause", "activate", "limit_history", "elect"), 1),
    **dict.fromkeys(("destroy_host", "remove_host", "pass_time"), 0.5),
}
_QUEUE = ("update_queue", "update_queue", "favor_queue")
UNNAMED_CHAINS = (
    (*_QUEUE, "lose_host", "pass_time", "update_queue", "bring_back", "crash_queue"),
    ("limit_history", *_QUEUE, "drain", "activate", "favor_queue", "drain", "update_queue"),
    (*_QUEUE, *("crash_queue",) * 6),
)
#: With a database whose service is renamed, external volumes, and all kinds of removals.
REMOVAL_WEIGHTS = {
    "up": 4,
    **dict.fromkeys(("down", "down_with_volumes", "remove_volume", "prune", "follow_advice"), 2),
    **dict.fromkeys(("rename_database", "rename_database_and_keep_orphans", "rename", "roll_back", "update"), 1),
    **dict.fromkeys(("declare_external", "declare_own", "prune_on_worker", "prune_on_engine"), 1),
    **dict.fromkeys(("move", "back_up", "replace", "fail_over_node", "lose_host", "bring_back"), 1),
    **dict.fromkeys(("reinstall_host", "scale_to_zero", "scale_to_one", "elect"), 0.5),
}
REMOVAL_CHAINS = (
    ("rename_database_and_keep_orphans", "up", "rename_database", "roll_back"),
    ("down_with_volumes", "up", "destroy_host", "fail_over_node"),
    ("declare_external", "move", "declare_own", "down_with_volumes", "up"),
    ("back_up", "replace", "down", "prune", "prune_on_engine", "down_with_volumes", "up"),
    ("scale_to_zero", "prune", "prune_on_worker", "prune_on_engine", "scale_to_one"),
    ("lose_host", "down_with_volumes", "bring_back", "up"),
)
#: With one host that fails again and again, while prunes run.
_FAILOVER = ("back_up", "lose_host", "fail_over_node", "bring_back")
REPEATED_WEIGHTS = {
    **dict.fromkeys(("restore_unsent", "move_back", *_PRUNES), 2),
    **dict.fromkeys((*_FAILOVER, "reinstall_host", "down", "up", "down_with_volumes", "elect"), 1),
}
REPEATED_CHAINS = (
    (*_FAILOVER, "move_back", *_FAILOVER, "prune", "restore_unsent", "restore_unsent"),
    (*_FAILOVER, "prune_on_engine", "move_back", *_FAILOVER, "down_with_volumes", "up"),
    (*_FAILOVER, "restore_unsent", *_FAILOVER, "down", "prune", "up"),
)
#: With the trash, and with restores across a volume that was removed and made again.
UNDO_WEIGHTS = {
    **dict.fromkeys(("up", "undelete"), 4),
    **dict.fromkeys(("down", "down_with_volumes", "remove_volume", "restore_to_time", "roll_back_to_backups"), 2),
    **dict.fromkeys(("purge_volume", "remove_deleted", "remove_on_worker", "prune", "prune_on_engine"), 1),
    **dict.fromkeys(
        ("update", "move", "back_up", "lose_host", "fail_over_node", "bring_back", "follow_advice"), 1
    ),
    **dict.fromkeys(("let_trash_expire", "elect", "elect_soon", "create_service", "remove_service"), 0.5),
}
_REMADE = ("down", "remove_volume", "up")
UNDO_CHAINS = (
    ("down_with_volumes", "undelete", "undelete", "up", "destroy_host", "fail_over_node"),
    ("down_with_volumes", "up", "move", "undelete", "undelete"),
    ("update", *_REMADE, "roll_back_to_backups"),
    ("back_up", "down_with_volumes", "up", "restore_to_time"),
    (*_REMADE, "remove_deleted", "down", "purge_volume", "up"),
    ("down", "remove_on_worker", "up", "undelete", "up"),
    ("down", "prune", "prune_on_engine", "undelete", "let_trash_expire", "up"),
    (*_REMADE, *_REMADE, "undelete", "undelete", "lose_host", "fail_over_node"),
    ("create_service", "remove_service", "remove_volume", "create_service", "undelete"),
)
#: With a user who pastes the commands that the status suggests.
REMEDY_WEIGHTS = {
    "follow_status": 6,
    **dict.fromkeys(("pass_time", "lose_host", "bring_back"), 2),
    **dict.fromkeys(("up", "destroy_host", "delete_on_host", "remove_host", "back_up", "move", "drain"), 1),
    **dict.fromkeys(("reinstall_host", "down", "pause", "protect", "turn_backups_off", "elect"), 0.5),
}
REMEDY_CHAINS = (
    ("back_up", "lose_host", "fail_over_node", "bring_back", "follow_status"),
    ("pass_time", "destroy_host", "follow_status"),
    ("back_up", "delete_on_host", "pass_time", "follow_status"),
    ("pass_time", "lose_host", "follow_status", "bring_back", "follow_status"),
    ("back_up", "destroy_host", "reinstall_host", "follow_status"),
    ("turn_backups_off", "destroy_host", "follow_status"),
    ("protect", "pass_round", "delete_original", "pass_time", "follow_status"),
)


def draw(
    seed: int, count: int, weights: Mapping[str, float] = WEIGHTS, chains: Sequence[Sequence[str]] = CHAINS
) -> list[tuple[str, int]]:
    """Returns a random walk of at least ``count`` steps, as (step, seed) pairs. Each step has its own seed, so
    that leaving one out changes the others little.
    """
    rng = random.Random(seed)
    steps = list(chains[seed % len(chains)])
    while len(steps) < count:
        steps += rng.choice(chains) if rng.random() < 0.1 else rng.choices(list(weights), list(weights.values()))
    return [(step, rng.getrandbits(32)) for step in ("pass_time", *steps, "repair")]
