"""Replaces a haproxy that hangs. Its supervisor notices only an exit."""

from pyswarm.common.runtime.clock import Clock
from pyswarm.overlay.proxy.process import HaproxyProcess

#: The pause after a question that haproxy has answered.
ASK_S = 15.0
#: After this many questions in a row without an answer, haproxy counts as hung. The questions are counted instead
#: of the time, because the daemon itself may have been held up.
MAX_UNANSWERED = 8


async def replace_when_hung(process: HaproxyProcess, clock: Clock) -> None:
    """Asks haproxy's current worker regularly, and kills haproxy if it keeps failing to answer. Runs until it is
    cancelled.
    """
    while True:
        await clock.sleep(ASK_S)
        for _ in range(MAX_UNANSWERED):
            if not await process.is_silent():
                break
        else:
            process.kill_hung()
