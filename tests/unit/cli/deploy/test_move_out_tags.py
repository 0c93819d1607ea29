"""Which tags ``compose down`` points at the images that last ran."""

import pytest

from pyswarm.cli.deploy.move_out.tags import HostImage, LastImage, ReturnHost, TagAction, plan_tags

TAG = "shop:latest"
LAST = LastImage(TAG, key="new")
EARLIER = HostImage("n", "earlier-id", "earlier", tags=(TAG,))
UNTAGGED = HostImage("n", "new-id", "new")
OTHER = HostImage("n", "other-id", "other", tags=("other:1",))


def host(*images: HostImage, users: tuple[str, ...] = ()) -> ReturnHost:
    return ReturnHost("n", "h1", images, {TAG: users})


def actions(*hosts: ReturnHost, image: LastImage = LAST, has_moved_in: bool = False) -> list[TagAction]:
    return [change.action for change in plan_tags([image], hosts, has_moved_in=has_moved_in)]


def test_a_tag_of_an_earlier_release_gets_the_image_that_the_host_has() -> None:
    (change,) = plan_tags([LAST], [host(EARLIER, UNTAGGED)], has_moved_in=False)
    assert (change.action, change.image_id, change.former_id) == (TagAction.TAG, "new-id", "earlier-id")


def test_a_tag_that_is_right_needs_no_change() -> None:
    assert actions(host(UNTAGGED._replace(tags=(TAG,)), users=("mine",)), has_moved_in=True) == []


def test_a_missing_image_is_fetched_in_place_of_an_earlier_release_or_for_the_one_host_to_return_to() -> None:
    assert actions(host(EARLIER), host(OTHER), has_moved_in=True) == [TagAction.FETCH]
    assert actions(host(OTHER), has_moved_in=True) == [TagAction.FETCH]
    assert actions(host(OTHER)) == []


@pytest.mark.parametrize("images", [(EARLIER,), (EARLIER, UNTAGGED)])
def test_a_tag_stays_for_other_containers_and_for_an_update_that_waits(images: tuple[HostImage, ...]) -> None:
    assert actions(host(*images, users=("mine",))) == [TagAction.KEEP_FOR_OTHERS]
    assert actions(host(*images), image=LAST._replace(has_pending_update=True)) == [TagAction.KEEP_FOR_UPDATE]
