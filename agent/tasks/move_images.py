"""The job in which the target of a move gets the images of the tasks that will follow the volumes."""

from pyswarm.agent.images.task_images import TaskImages
from pyswarm.agent.volumes.jobs import Job
from pyswarm.common.types import Task


async def provide_images(images: TaskImages, job: Job[list[Task]]) -> None:
    """Gets the image of each task as the task's start on this host would, and raises the same errors."""
    for task in job.request:
        job.waits_for = f"the image of {task.service_name}"
        await images.provide(task, note=lambda _remark: None)
