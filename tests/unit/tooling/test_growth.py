"""The calm phase of the endurance test tells a leak from tasks that change their host."""

from endurance.growth import Sample, faults

FIGURE = "nftables elements"


def samples_with(h1_step: int, h2_step: int) -> list[Sample]:
    """Returns the samples of two hosts, whose figures change by these amounts from each sample to the next."""
    return [{FIGURE: {"h1": 100 + h1_step * number, "h2": 100 + h2_step * number}} for number in range(27)]


def test_growth_on_one_host_is_a_fault() -> None:
    assert list(faults(samples_with(2, 0))) == [f"{FIGURE} on h1 keeps growing: 118, 130, 142"]


def test_growth_that_another_host_loses_is_no_fault() -> None:
    assert not list(faults(samples_with(2, -2)))


def test_growth_is_a_fault_if_the_other_host_has_too_few_samples_to_explain_it() -> None:
    samples = samples_with(2, -2)
    samples[10:] = [{FIGURE: {"h1": sample[FIGURE]["h1"]}} for sample in samples[10:]]
    assert len(list(faults(samples))) == 1


def test_growth_is_a_fault_if_the_other_host_grows_in_one_step() -> None:
    samples = samples_with(2, 0)
    samples[21:] = [{FIGURE: {**sample[FIGURE], "h2": 200}} for sample in samples[21:]]
    assert len(list(faults(samples))) == 1


def test_memory_that_another_host_frees_excuses_no_growth() -> None:
    assert len(list(faults([{"etcd memory, MiB": sample[FIGURE]} for sample in samples_with(2, -2)]))) == 1
