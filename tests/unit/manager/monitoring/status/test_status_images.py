"""What the status says of an image that no host has any more."""

from msgspec.structs import replace
from support.plans import mode_of
from support.status_world import NOW, crashing, node, running, service, status_of, titles

from pyswarm.common.types import JobStatus, Service
from pyswarm.common.types.node import NodeImage
from pyswarm.common.types.service import ScheduleStatus, ServiceExtras


def with_image(of: Service, architecture: str = "amd64", mode: str = "replicated") -> Service:
    extras = ServiceExtras(image_key="k", build_architecture=architecture)
    return replace(of, spec=replace(of.spec, pyswarm=extras, mode=mode_of(mode)))


def test_a_scheduled_job_is_reported_before_its_run_and_until_a_host_has_the_image() -> None:
    job = with_image(
        service("report", job_status=JobStatus(schedule=ScheduleStatus(next_run=NOW))), mode="replicated-job"
    )
    status = status_of(job, missing_images={"k"})
    assert (status.healthy, list(titles(status))) == (False, ["Job report has lost its image"])
    assert not status_of(job, replace(node("h1"), images=(NodeImage(key="k"),)), missing_images={"k"}).problems


def test_a_job_that_has_completed_needs_no_image() -> None:
    assert not status_of(with_image(service("migrate"), mode="replicated-job"), missing_images={"k"}).problems


def test_a_lost_build_explains_the_failures_of_its_tasks() -> None:
    status = status_of(*crashing(with_image(service("web")), err="No such image: app"), missing_images={"k"})
    assert list(titles(status)) == ["Service web has lost its image"]


def test_an_image_that_another_may_stand_in_for_is_a_warning() -> None:
    web = with_image(service("web"), architecture="")
    status = status_of(web, running(web, image_key="k"), missing_images={"k"})
    assert (status.healthy, status.problems[0].commands) == (True, ("pyswarm service update --image app web",))


def test_a_lost_build_lists_the_services_that_depend_on_its_service() -> None:
    web, db = service("web", needs="db"), with_image(service("db"))
    status = status_of(*crashing(web), *crashing(db, err="No such image: app"), missing_images={"k"})
    assert [(problem.id, problem.affected) for problem in status.problems] == [("service/db/image", ("web",))]
