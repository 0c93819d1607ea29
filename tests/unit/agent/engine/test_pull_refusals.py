"""The agent recognizes a refused pull in the words of both of the engine's image stores."""

import pytest

from pyswarm.agent.engine.errors import NoSuchImage
from pyswarm.agent.tasks.transitions import causes_of_failure
from pyswarm.common.causes import TaskCause


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        ("unauthorized: authentication required", True),
        ("unexpected status from HEAD request: 401 Unauthorized", True),
        ("pull access denied for app, repository does not exist or may require 'docker login'", True),
        ("manifest unknown", False),
        ("manifest for unauthorized-page:1 not found", False),
    ],
)
def test_a_refused_pull_is_told_from_a_missing_image(error: str, expected: bool) -> None:
    causes = causes_of_failure(NoSuchImage("app:1", error))
    assert causes == [TaskCause.NO_IMAGE, *[TaskCause.NO_ACCESS] * expected]
