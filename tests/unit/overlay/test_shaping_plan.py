"""The operations that a task's bandwidth limits need, and the removal of what ended tasks leave."""

import pytest

from pyswarm.cli.shared.units import format_bit_rate, parse_bit_rate
from pyswarm.overlay.shaping.plan import (
    IN,
    OUT,
    BandwidthLimits,
    ContainerNetns,
    Ifb,
    MakeIfb,
    RedirectVeth,
    RemoveIfb,
    ShapedVeth,
    bucket,
    device_name,
    parse_alias,
    plan_task,
    stray,
)

SPACE = ContainerNetns(10, 400)
LIMITS = BandwidthLimits(8_000_000, 16_000_000)
R, S = device_name("t", IN), device_name("t", OUT)


def ifbs(**changes: object) -> dict[str, Ifb]:
    made = {
        R: Ifb(R, 5, SPACE.alias, True, 1_000_000),
        S: Ifb(S, 6, SPACE.alias, True, 2_000_000),
    }
    return made | changes  # type: ignore[operator]


def test_all_interfaces_of_a_task_share_one_device_for_each_direction() -> None:
    ops = plan_task("t", LIMITS, SPACE, [ShapedVeth(1, {}), ShapedVeth(2, {})], {})
    assert ops == [
        MakeIfb(R, SPACE.alias, bucket(8_000_000)),
        RedirectVeth(1, IN, R),
        RedirectVeth(2, IN, R),
        MakeIfb(S, SPACE.alias, bucket(16_000_000)),
        RedirectVeth(1, OUT, S),
        RedirectVeth(2, OUT, S),
    ]


def test_only_missing_devices_and_redirections_are_made() -> None:
    whole = ShapedVeth(1, {IN: 5, OUT: 6})
    assert plan_task("t", LIMITS, SPACE, [whole], ifbs()) == []
    assert plan_task("t", LIMITS, SPACE, [whole, ShapedVeth(2, {IN: 5, OUT: 9})], ifbs()) == [
        RedirectVeth(2, OUT, S)
    ]


@pytest.mark.parametrize(
    "wrong",
    [
        Ifb(R, 5, SPACE.alias, False, 1_000_000),
        Ifb(R, 5, SPACE.alias, True, 0),
        Ifb(R, 5, ContainerNetns(9, 399).alias, True, 1_000_000),
    ],
    ids=["down", "no bucket", "of an earlier container"],
)
def test_a_device_that_is_not_as_it_should_be_is_recreated(wrong: Ifb) -> None:
    ops = plan_task("t", LIMITS, SPACE, [ShapedVeth(1, {IN: 5, OUT: 6})], ifbs(**{R: wrong}))
    assert ops == [RemoveIfb(R), MakeIfb(R, SPACE.alias, bucket(8_000_000)), RedirectVeth(1, IN, R)]


def test_a_direction_without_a_limit_is_left_alone() -> None:
    ops = plan_task("t", BandwidthLimits(egress_bps=16_000_000), SPACE, [ShapedVeth(1, {})], {})
    assert {type(op) for op in ops} == {MakeIfb, RedirectVeth}
    assert all(op.name == S for op in ops if isinstance(op, MakeIfb | RedirectVeth))


def test_only_our_devices_of_containers_that_are_gone_are_removed() -> None:
    others = [Ifb("ifb0", 7, "", True, 0), Ifb("x", 8, "pyswarm-limit:a:b", True, 0)]
    assert stray([*ifbs().values(), *others], (), [SPACE]) == []
    assert stray([*ifbs().values(), *others], (), []) == [RemoveIfb(R), RemoveIfb(S)]
    assert stray(ifbs().values(), [R, S], []) == []
    assert parse_alias(SPACE.alias) == SPACE


def test_names_fit_the_kernel_and_differ_by_direction() -> None:
    assert len(R) <= 15
    assert R != S


@pytest.mark.parametrize(
    ("text", "bps"),
    [("10mbit", 10_000_000), ("500kbit", 500_000), ("1.5Gbit", 1_500_000_000), ("9600bit", 9600), ("0", 0)],
)
def test_rates_are_read_in_bits(text: str, bps: int) -> None:
    assert parse_bit_rate(text) == bps
    assert parse_bit_rate(format_bit_rate(bps)) == bps


@pytest.mark.parametrize("text", ["10mb", "10m", "10mbps", "10", "-1mbit", "mbit", "", "1 mbit", "\u0661mbit"])
def test_an_invalid_bandwidth_limit_is_refused_with_an_example(text: str) -> None:
    with pytest.raises(ValueError, match="must be in bits per second, such as 10mbit"):
        parse_bit_rate(text)
