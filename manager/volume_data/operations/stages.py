"""The words in which users read the stages of long operations. Pure."""

from pyswarm.common.causes import Stage

_WORDS = {
    Stage.CHOOSING_STORE: "choosing a store",
    Stage.CREATING_REPOSITORY: "creating a repository",
    Stage.CAPTURING: "capturing",
    Stage.COPYING: "copying",
    Stage.COPYING_BACKUPS: "copying backups",
    Stage.RECORDING: "writing the record",
    Stage.SETTING_ASIDE: "renaming data that was given up",
    Stage.RESTORING: "restoring",
    Stage.CHECKING_VOLUME: "checking the volume",
    Stage.RESTORING_BESIDE: "restoring beside the volume",
    Stage.STAGED: "restored",
    Stage.CHECKED: "ready to swap",
    Stage.STOPPING_TASKS: "stopping its tasks",
    Stage.SWAPPING: "swapping",
    Stage.CLEARING_STANDBY: "clearing the outdated standby",
    Stage.STARTING_TASKS: "starting its tasks",
    Stage.RESTORING_PARTS: "restoring beside the data",
    Stage.STOPPING_SERVICES: "stopping the services",
    Stage.CHECKING_PARTS: "checking the volumes",
    Stage.STARTING_SERVICES: "starting the services",
    Stage.CATCHING_UP: "bringing the standby up to date",
    Stage.MEASURING: "checking the source",
    Stage.PREPARING_TARGET: "preparing the target",
    Stage.FINISHING: "copying the last changes and verifying",
    Stage.PROMOTING: "switching to the standby",
    Stage.SWITCHING_TO_COPY: "switching to the copy",
    Stage.STARTING_ON_TARGET: "starting on the target",
    Stage.REMOVING_SOURCE: "removing the source",
    Stage.RECEIVING: "receiving",
    Stage.WRITING: "writing",
    Stage.PREPARING: "preparing",
    Stage.SWITCHING: "switching",
}


def words_of(step: Stage | str) -> str:
    """Returns the words for a step, which is given as a stage or in words."""
    return _WORDS[step] if isinstance(step, Stage) else step
